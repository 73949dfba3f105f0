#!/bin/sh
# fire-drill passes on a sound cluster, and fails with a fence device that switches the wrong host, or a disk that loses
# flushed writes. Its guest's own program runs in a chroot, and loses its power with the host that has the domain.
# Slow.
# shellcheck disable=SC2016 # scripts for the stand-ins
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
requires_root
requires busybox unshare cluster-fence
tools=$tmp/bin
mkdir "$tools"
export MOCKS="$top/tests/lib/mocks" NET="$net"
# stand_in NAME <SCRIPT
stand_in() { { printf '#!/bin/sh\ntmp=$TEST_FOLDER\n' && cat; } >"$tools/$1" && chmod +x "$tools/$1"; }

stand_in xl <<'END'
host=$VG_HOST
case $1 in
    console) [ -e "$XL_STATE/domains/fire-drill" ] && exec tail -n 5 -f --pid "$(cat "$tmp/guest.pid")" -s 0.1 "$tmp/console" ;;
    # The console of a new domain must not show the lines of the one before.
    create) rm -f "$tmp/console" "$tmp/guest.pid" ;;
    destroy) ! grep -qzxF "TEST_FOLDER=$tmp" "/proc/$(cat "$tmp/guest.pid")/environ" || kill -KILL "$(cat "$tmp/guest.pid")" ;;
    migrate) sed -i "/^$(cat "$tmp/guest.pid")\$/d" "$tmp/room/$host.power" ;;
    migrate-receive) cat "$tmp/guest.pid" >>"$tmp/room/$host.power" ;;
esac
"$MOCKS/xl" "$@" || exit
[ "$1" = create ] && grep -q fire-drill "$2" || exit 0
[ ! -e "$tmp/loses-writes" ] || truncate -s "<48" "$tmp/disk/records"
setsid unshare -mpf --kill-child sh -c 'mount --rbind /dev "$0/dev" && exec chroot "$0" /sbin/init' "$tmp/disk" >"$tmp/console" 2>&1 </dev/null &
echo $! | tee -a "$tmp/guests" "$tmp/room/$host.power" >"$tmp/guest.pid"
END
: >"$tmp/guests"
cleanup 'for guest in $(cat "$tmp/guests"); do ! was_started "$guest" || kill -KILL "$guest"; done'
sed 's,vg/template,vg/fire-drill,' "$MOCKS/vg-tool" >"$tmp/vg-tool"
stand_in vg-tool <<'END'
case "$*" in
    pvs*json*)
        jq -n --arg net "$NET" '{report: [{pv: [["a", ""], ["b", "\($net).2"], ["c", "\($net).3"]]
            | map({pv_name: .[0], pv_host: .[1], pv_attr: "a--", pv_free: "500.00", vg_name: "vg", vg_clustered: "clustered"})}]}'
        ;;
    lvcreate*) echo "$*" >"$tmp/volume" ;;
    'lvchange -q'* | lvs*' lv_full_name,lv_tags') ;;
    *)
        # Fencing frees a host's volumes.
        for id in $(cluster-stat nodes --json | jq 'select(.state != "member").id'); do rm -f "$VG_STATE"/*."$id"; done
        exec sh "$tmp/vg-tool" "$@"
        ;;
esac
END
stand_in mkfs.ext4 <<'END'
rm -rf "$tmp/disk" && cp -a "$5" "$tmp/disk"
END
# Without device-mapper there are no copies, and no volume to erase.
stand_in xen-domctl <<'END'
case $1 in
    copies) echo '{"current": true} {"current": true}' ;;
    remove) "$BIN/xen-domctl" remove --force fire-drill && rm "$tmp/volume" ;;
    *) exec "$BIN/xen-domctl" "$@" ;;
esac
END
stand_in rsh <<'END'
VG_HOST=${1##*.}
export VG_HOST CLUSTER_SOCKET="$tmp/$VG_HOST.sock" XL_STATE="$tmp/h$VG_HOST/xl" XEN_DOMCTL_RUN="$tmp/h$VG_HOST/run"
exec sh -c "$2"
END
here() { on 1 env PATH="$tools:$top/scripts/sbin:$PATH" RSH="$tools/rsh" "$@"; }
drill() { here fire-drill --kernel "$tmp/vmlinuz" --ramdisk "$tmp/vmlinuz" --memory 64 --wait 60 "$@"; }
said() { grep -q -- "$1" "$tmp/err" "$tmp/out" || fail "not said: $1: $(cat "$tmp/err" "$tmp/out")"; }
takes_guests() {
    receive "$1"
    cat "$tmp/h$1/receive.pid" >>"$tmp/room/$1.power"
}
cluster_of 3
for number in 1 2 3; do takes_guests "$number"; done

echo 'it does nothing beside other guests, to its own host, or without the right answer'
guest web 64 vg/spare
on 3 xen-domctl create "$tmp/web.cfg"
echo '9 -b----' >"$tmp/h2/xl/domains/stranger"
fails 1 drill --yes "$net.2"
said 'the drill would disturb them: stranger web:'
rm "$tmp/h2/xl/domains/stranger"
on 3 xen-domctl shutdown web
fails 1 drill --yes "$net.1"
said 'type this on another host'
echo yes | fails 1 drill "$net.2"
said "cut the power of $net.2"
[ ! -e "$tmp/volume" ] || fail 'it has begun'

echo 'it passes'
echo "$net.2" | eval "$(example --print fivenines-guide.7 drill "s/^fire-drill/drill/; s/node2/$net.2/")" >"$tmp/out" 2>"$tmp/err" &
drilling=$!
is_waited_for() { grep -q "waiting for $net.2" "$tmp/err" || ! running "$drilling"; }
wait_for 30 is_waited_for
grep -q ' vg a b$' "$tmp/volume" || fail "its disks: $(cat "$tmp/volume" "$tmp/err" "$tmp/out")"
power_cut 2
power_on 2
takes_guests 2
wait "$drilling" || fail "$(cat "$tmp/err" "$tmp/out")"
cat "$tmp/out"
equal 'the steps' "$(awk '$2 == "passed" { print $1 }' "$tmp/out" | xargs)" 'guest disk move fence records return clean-up'
said '^move  *passed  *[0-9]*\.[0-9] s '
said '^fence  *passed  *[0-9]*\.[0-9] s '
equal 'what was switched, and what is left' "$(grep ^off "$tmp/room/log")$(place fire-drill)$(kept fire-drill)" 'off 2'
[ ! -e "$tmp/volume" ] || fail 'the volume is left'

echo 'it finds flushed records missing'
: >"$tmp/loses-writes"
fails 1 drill --yes "$net.3"
said '^records  *FAILED .* only 3 of [0-9]* flushed records'
rm "$tmp/loses-writes"
power_cut 3
power_on 3
takes_guests 3
fails 1 drill --yes "$net.2"
said 'if a drill has left it, type: xen-domctl remove'
here xen-domctl remove

echo 'it fails if the device switches another host, and leaves the volume to the host that still runs'
on 1 cluster-conf show | sed 's/config_version="1"/config_version="2"/; s/port="2"/port="x"/; s/port="3"/port="2"/; s/port="x"/port="3"/' |
    on 1 cluster-conf update - >/dev/null 2>&1
fails 1 drill --yes "$net.2"
cat "$tmp/out"
said "^fence  *FAILED .* $net.2 still runs the guest.*switches the wrong host"
[ -e "$tmp/volume" ] || fail 'the volume was removed under a running guest'
