#!/bin/sh
# The cluster waits for hosts that boot as expected: a host that was told to reboot, and the slowest host
# after a power failure. A host that fails is fenced as usual.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
requires python3
private_mounts

# init's record of the runlevel, which only this test's daemons see.
runlevel() {
    python3 - "$1" >"$tmp/run/utmp" <<'PYTHON'
import struct, sys
sys.stdout.buffer.write(struct.pack("=hxxi", 1, ord(sys.argv[1])).ljust(384, b"\0"))
PYTHON
}
[ ! -d /run/systemd/system ] || skip 'systemd knows whether this host goes down, and it does not'
[ "$(uname -m)" = x86_64 ] || skip 'records in utmp have another length here'
mkdir "$tmp/run"
mount --bind "$tmp/run" /run
runlevel 2
shots() { grep -c '^off' "$tmp/room/log" || :; }
all_here() { cluster-stat --socket "$tmp/1.sock" | grep -c ' member ' | grep -qx 3; }

fence_conf 3
sed -i 's/post_join_delay="-1"/post_join_delay="2"/' "$tmp/cluster.conf"
for number in 1 2 3; do : >"$tmp/room/$number.power"; boot="first$number" join "$number"; done
quorate 1 2 3
wait_for 20 all_here
for number in 1 2 3; do
    clvm-lock take --socket "$tmp/$number.sock" --host "D_$number" >/dev/null || fail "no lock on node $number"
done

# `reboot' on node 3, which runs a domain.
runlevel 6
down 3 TERM
runlevel 2
grep -q 'this host goes down' "$tmp/join3.log" || fail "$(cat "$tmp/join3.log")"
# As soon as somebody waits, the time for a restart counts, which has passed by then.
wait_for 10 sh -c "cluster-stat --socket '$tmp/1.sock' | grep -q 'expected to boot'"
sleep 32
equal 'shots at a host that boots' "$(shots)" 0
fails 1 lock 1 -n D_3 -- true
grep -q 'which is expected: its host went down in an orderly way' "$tmp/err" || fail "$(cat "$tmp/err")"
boot=second3 join 3
wait_for 20 all_here
lock 1 -w 20 D_3 -- true || fail 'the lock of a host that has booted is not free'

# The site loses its power, and node 3 boots slowest.
clvm-lock take --socket "$tmp/3.sock" --host D_3 >/dev/null
for number in 1 2 3; do down "$number"; done
for number in 1 2; do boot="third$number" join "$number"; done
quorate 1 2
sleep 6
equal 'shots after a power failure' "$(shots)" 0
# Somebody waits for what it holds.
lock 1 -w 30 D_3 -- true || fail "$(stat 1)"
equal 'shots when somebody waits' "$(shots)" 1
boot=third3 join 3
wait_for 20 all_here

# A host that fails is switched off at once.
clvm-lock take --socket "$tmp/3.sock" --host D_3 >/dev/null
kill -STOP "$(daemon 3)"
wait_for 10 sh -c "grep -c '^off' '$tmp/room/log' | grep -qx 2"
kill -KILL "$(daemon 3)"
