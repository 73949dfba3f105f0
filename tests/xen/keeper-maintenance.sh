#!/bin/sh
# `xen-domctl maintenance' empties a host, and afterwards brings back what it has moved.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"

cluster_of 2
for number in 1 2; do receive "$number"; done
guest web 64 vg/spare
guest own 64 vg/template

echo 'a host in maintenance is emptied'
on 1 xen-domctl create "$tmp/web.cfg"
on 1 xen-domctl create "$tmp/own.cfg"
on 1 xen-domctl enroll "$tmp/web.cfg"
fails 1 on 2 xen-domctl maintenance "$net.1"
# vg-keeper is at work on one of them.
flock "$tmp/h1/run/own.lock" sleep 5 &
on 2 xen-domctl maintenance "$net.1" on
empty() { on 2 xen-domctl maintenance "$net.1" >"$tmp/out"; }
wait_for 60 empty
equal "answer" "$(cat "$tmp/out")" "$net.1: empty, may be switched off"
# The lock of a domain arrives a moment before the domain runs.
wait_for 20 runs web 2
wait_for 20 runs own 2

echo 'it may not be switched off while only its disks have all data of something'
copy() { echo "{\\\"volume\\\":\\\"vg/$1\\\",\\\"id\\\":\\\"$1\\\",\\\"array\\\":\\\"1\\\",\\\"current\\\":$2,\\\"home\\\":\\\"$3\\\"}"; }
# record CURRENT OLD: the hosts that have the copies of the domain own.
record() {
    ctl 1 "{\"id\":1,\"op\":\"put\",\"key\":\"xen/copies/own\",\"value\":\"{\\\"generation\\\":1,\\\"copies\\\":[$(copy new true "$1"),$(copy old false "$2")]}\"}" >"$tmp/out"
}
record "$net.1" "$net.2"
fails 1 on 1 xen-domctl maintenance "$net.1"
grep -q "own: only vg/new, on this host's disks, has all its data" "$tmp/out" || fail "$(cat "$tmp/out")"
ctl 1 '{"id":1,"op":"delete","key":"xen/copies/own"}' >"$tmp/out"

echo 'afterwards its domains return'
on 2 xen-domctl maintenance "$net.1" off
wait_for 60 runs web 1
wait_for 60 runs own 1
no_key() { ctl 1 '{"id":1,"op":"keys","prefix":"xen/maintenance/"}' | grep -q '"entries":\[\]'; }
wait_for 20 no_key

echo 'balance moves a domain to the host that it prefers'
for number in 2 1; do
    on 1 xen-domctl enroll web --prefer "$net.$number"
    on 1 xen-domctl balance
    wait_for 20 runs web $number
    wait_for 20 no_key
done
on 1 xen-domctl enroll web --reset prefer

echo 'an upgrade of all hosts, one after the other'
cat >"$tmp/rsh" <<END
#!/bin/sh
echo "\$*" >>"$tmp/upgraded"
cluster-stat locks | grep '^D_' | cut -f 1-3 >"$tmp/during"
read -r _ <"$tmp/finish"
END
mkfifo "$tmp/finish"
chmod +x "$tmp/rsh"
start upgrade.log on 2 env PAUSE=0.2 RSH="$tmp/rsh" "$top/scripts/sbin/rolling-upgrade" 'apt-get upgrade'
upgrade=$pid
wait_for 60 test -e "$tmp/during"

echo 'it does not go on while a copy on the upgraded host is being filled'
record "$net.2" "$net.1"
echo >"$tmp/finish"
wait_for 20 grep -q 'own: a copy of its data is not resynced yet' "$tmp/upgrade.log"
equal 'its last step' "$(grep "^$net" "$tmp/upgrade.log" | tail -n 1)" "$net.1: waiting until its copies are resynced"
ctl 1 '{"id":1,"op":"delete","key":"xen/copies/own"}' >"$tmp/out"
wait "$upgrade" || fail "$(cat "$tmp/upgrade.log")"
equal 'what was run' "$(cat "$tmp/upgraded")" "$net.1 apt-get upgrade"
equal 'where the domains were' "$(tr '\n\t' '  ' <"$tmp/during")" "D_own granted $net.2 D_web granted $net.2 "
wait_for 20 runs web 1
wait_for 20 runs own 1

echo 'the line that it has printed does its own host'
wait_for 20 no_key
fails 2 on 2 "$top/scripts/sbin/rolling-upgrade" true "$net.2"
line=$(tail -n 1 "$tmp/upgrade.log")
equal 'that line' "$line" "rolling-upgrade 'apt-get upgrade' $net.2"
echo >"$tmp/finish" &
cleanup "end $!"
on 1 env PAUSE=0.2 RSH="$tmp/rsh" sh -c "$top/scripts/sbin/$line" 2>"$tmp/err" || fail "$(cat "$tmp/err")"
equal 'what was run' "$(tail -n +2 "$tmp/upgraded")" "$net.2 apt-get upgrade"
