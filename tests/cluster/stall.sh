#!/bin/sh
# A host whose state directory takes no write keeps its lease, with the times of cluster-setup. The file system is frozen, so
# that stops whichever thread writes. tests/lab/log-stalls.sh has the other cases.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires python3 setsid fsfreeze mkfs.ext4
private_mounts

conf 3
sed -i 's|<clusternodes>|<watchdog device="/proc/self/fd/9" timeout="10" quorum_grace="5"/>&|' "$tmp/cluster.conf"
# shellcheck disable=SC2016 # for that script
printf '#!/bin/sh\necho "$1" >>%s\n' "$tmp/hook.log" >"$tmp/seal"
chmod +x "$tmp/seal"
touch "$tmp/hook.log"
for number in 1 2 3; do
    mkdir "$tmp/state$number"
    # A flush of this machine's disk may take long, and would be one more stall.
    mount -t tmpfs tmpfs "$tmp/state$number"
    truncate -s 48M "$tmp/state$number/disk"
    mkfs.ext4 -q "$tmp/state$number/disk"
    mount -o loop "$tmp/state$number/disk" "$tmp/state$number" || skip 'cannot mount a loop device'
    cleanup "umount '$tmp/state$number' '$tmp/state$number'"
    mkfifo "$tmp/dog$number"
    start "dog$number.log" python3 "$top/tests/lib/python/dog.py" "$tmp/dog$number" "$tmp/$number.pid" "$tmp/fed$number" 10
    start "join$number.log" setsid cluster-join --conf "$tmp/cluster.conf" --node "$net.$number" --state "$tmp/state$number" \
        --socket "$tmp/$number.sock" --key "$tmp/key" --seal "$tmp/seal" --leftovers "$tmp/none" 9<>"$tmp/dog$number"
    echo "$pid" >"$tmp/$number.pid"
done
thaw() { for number in 1 2 3; do fsfreeze -u "$tmp/state$number" 2>/dev/null || :; done; }
cleanup thaw
quorate 1 2 3
first=$(leader 1)
second=$((first % 3 + 1)) third=$(((first + 1) % 3 + 1))
for number in $first $second; do clvm-lock take --socket "$tmp/$number.sock" --host "D_guest$number" >/dev/null; done

# stalls NODE...: their next write does not end.
stalls() {
    for number; do fsfreeze -f "$tmp/state$number"; done
    began=$(date +%s)
    start waiter.log lock "$second" -w 200 new -- true
    waiter=$pid
}
# lasts_40_seconds: then all is as before.
lasts_40_seconds() {
    sleep $((began + 40 - $(date +%s)))
    thaw
    wait "$waiter" || fail "$(cat "$tmp/waiter.log")"
    for number in $first $second; do lock "$number" -w 20 own -- true; done
    ! grep -h 'resets itself' "$tmp/join$first.log" "$tmp/join$second.log" || fail 'a lease has ended'
    ! grep -vxE 'prepare|try' "$tmp/hook.log" || fail 'a host has sealed itself'
    equal 'the locks' "$(cluster-stat --socket "$tmp/$first.sock" locks | grep -c '^D_guest.*granted')" 2
}
reports() { cluster-stat --socket "$tmp/$1.sock" --check | grep "$net.$2 has waited for its system disk"; }
stayed_silent() { ! grep "node $net.$first is back" "$tmp/join$third.log" || fail 'it has not stayed silent'; }

case ${CASE:=leader} in
    leader)
        stalls "$first"
        lock "$third" -w 4 meanwhile -- true || fail "the others decide nothing: $(stat "$third")"
        wait_for 10 reports "$third" "$first"
        wait_for 10 reports "$first" "$first"
        lasts_40_seconds
        ;;
    follower)
        stalls "$second"
        wait_for 10 reports "$first" "$second"
        lasts_40_seconds
        ;;
    leader-of-two | follower-of-two)
        down "$third"
        wait_for 10 grep "node $net.$third is lost" "$tmp/join$second.log"
        if [ "$CASE" = leader-of-two ]; then stalls "$first"; else stalls "$second"; fi
        lasts_40_seconds
        ;;
    without-end)
        stalls "$first"
        wait_for 15 grep 'falls silent' "$tmp/join$first.log"
        # A node that answers hangs up on these bytes.
        fails 124 timeout 3 python3 -c "import socket; s = socket.create_connection(('$net.$first', $port), source_address=('$net.$third', 0))
s.send(bytes(2)); s.recv(1)"
        lock "$third" -w 120 "D_guest$first" -- true
        took=$(($(date +%s) - began))
        echo "its lock is free after $took s"
        grep -q ^reset "$tmp/fed$first" || fail 'it was not reset'
        stayed_silent
        # The bound is 18 s from its last heartbeat.
        [ $((took >= 18 + 45 - 3 && took <= 18 + 50)) = 1 ] || fail 'that is not 45 to 50 s later than after a power cut'
        ;;
    held-up)
        start hold.log python3 "$top/tests/lib/python/hold_thread.py" "$(cat "$tmp/$first.pid")"
        lock "$third" -w 60 "D_guest$first" -- true || fail "$(cat "$tmp/hold.log")"
        grep -q ^reset "$tmp/fed$first" || fail 'it was not reset'
        stayed_silent
        ;;
esac
