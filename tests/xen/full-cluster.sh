#!/bin/sh
# 600 guests with two disks of 256 GiB each, and ten years of history that has filled the keys, as 0.4.0 lets it. The keepers make
# room, a host dies, and all its guests start. Here most guests are stopped; lab/full-cluster runs them all.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
token=5000
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
requires crowd-xl script
running=${RUNNING:-9}

tools=$tmp/tools
mkdir "$tools" "$tmp/vg"
ln -s "$BIN/crowd-xl" "$tools/xl"
cat >"$tools/vg-tool" <<'END'
#!/bin/sh
cd "$VG_STATE" || exit
case $1/${2-} in
    lvs/--noheadings) ls | awk -v host="$VG_HOST" '{ active[$0] } END { for (n = 0; n < 1202; n++) {
        lv = sprintf("guest%04d%s", n / 2, n % 2 ? "b" : "a"); state = (lv "." host) in active ? "a" : "-"
        print "vg|" lv "|wz--nc|-wi-" state "-----|gggggggggggggggggggggggggggggggg|" lv "vvvvvvvvvvvvvvvvvvvvvv|/dev/vg/" lv "|/dev/mapper/vg-" lv "|-1|-1|" } }' ;;
    lvchange/-aey) ! ls "${3#*/}".* 2>/dev/null | grep -v "[.]$VG_HOST$" && : >"${3#*/}.$VG_HOST" ;;
    lvchange/-an) rm -f "${3#*/}.$VG_HOST" ;;
esac
END
chmod +x "$tools/vg-tool"
crowd() { python3 "$top/tests/lib/python/many_guests.py" "$tmp" "$net" "$@"; }
two_disks() { guest "$1" 64 "vg/$1a" && sed -i "s|\" ]|\", \"phy:/dev/vg/$1b,xvdb,w\" ]|" "$tmp/$1.cfg"; }
percent() { on 1 cluster-stat --json | jq '.fill.bytes * 100 / 4194304 | floor'; }
is_below() { [ "$(percent)" -lt "$1" ]; }
causes() { { on 1 cluster-stat --check --json || :; } | jq -r '.findings[] | "\(.level) \(.cause)"'; }
has_cause() { causes | grep -x "$1"; }
count() { on 1 cluster-stat keys "$1" --json | wc -l; }

cluster_of 3
two_disks guest0000
on 1 xen-domctl create "$tmp/guest0000.cfg"
on 1 xen-domctl enroll "$tmp/guest0000.cfg"
for number in 1 2 3; do kill -KILL "$(cat "$tmp/h$number/keeper.pid")"; done
crowd clone 600 "$running"
echo "600 new guests take $(percent) % of the keys"
crowd age
! is_below 99 || fail "the keys are only $(percent) % full"
has_cause 'critical keys-full'

echo 'the keepers make room: history first, and maps only as far as needed'
for number in 1 2 3; do keeper "$number"; done
wait_for 60 is_below 75
equal 'pages of history' "$(count history/)" 1
equal 'the most outages of a guest' \
    "$(on 1 cluster-stat keys xen/outages/ --json | jq -s 'map(.value | fromjson.outages | length) | max')" 2
[ "$(count lvm/changes/)" -gt 50 ] || fail "only $(count lvm/changes/) maps are left"
equal 'the sum of its migrations' \
    "$(on 1 cluster-stat keys xen/outages/guest0020 --json | jq '[.value | fromjson | .earlier[], .outages[] | select(.why == "migration").seconds] | add')" 680
! causes | grep keys-full || fail 'that is no warning'

echo 'a host dies'
began=$(date +%s)
power_cut 3
crowd stale 3
all_run() { [ "$(find "$tmp"/h[12]/xl/domains -type f | wc -l)" = "$running" ]; }
between_looks=1 wait_for $((60 + running)) all_run
echo "its $((running / 3)) guests run after $(($(date +%s) - began)) s"
equal 'guests that run twice' "$(find "$tmp"/h[12]/xl/domains -type f -printf '%f\n' | sort | uniq -d)" ''
wait_for 60 planned_nothing
on 1 script -qc cluster-stat /dev/null </dev/null | tee "$tmp/screen"
equal 'causes, and lines about stale copies below them' "$(grep -c "^  $net.3 has died" "$tmp/screen") $(grep -c '^    - .* has a stale copy' "$tmp/screen")" '1 1'
[ "$(wc -l <"$tmp/screen")" -le 48 ] || fail 'that is more than a screen'
[ "$(causes | wc -l)" -ge 800 ] || fail 'JSON lacks findings'

echo 'what cannot give way has a warning, and then new guests are refused'
two_disks guest0600
crowd needed 65
has_cause 'warning keys-full'
crowd needed 70
fails 1 on 1 xen-domctl enroll "$tmp/guest0600.cfg"
grep 'a failover must find room' "$tmp/err"
