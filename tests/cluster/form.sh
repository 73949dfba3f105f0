#!/bin/sh
# Three nodes form a cluster, lose their leader, go on, and keep what they promised.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires python3

conf 3
join 1
fails 1 stat 1
grep -q "1 of 3 votes, 2 needed: $net.2 not seen since this daemon started" "$tmp/out" || fail "$(cat "$tmp/out")"
fails 1 lock 1 -n alone -- true
grep -q 'not quorate' "$tmp/err" || fail "a node alone granted a lock, or did not say why not: $(cat "$tmp/err")"
join 2
join 3
quorate 1 2 3
equal 'members' "$(stat 1 | grep -c ' member ')" 3
cluster-stat --json --socket "$tmp/2.sock" | python3 -c '
import json, sys
status = json.load(sys.stdin)
assert status["quorate"] and status["votes"] == 3 and len(status["members"]) == 3, status'

# A sticky lock on 2 and one of a connection on 3 outlive the leader, and exclude everybody else.
equal 'sticky' "$(ctl 2 '{"id":1,"op":"lock","resource":"keep","mode":"EX","sticky":true,"note":"for the test"}')" \
    '{"id":1,"ok":{"granted":{"generation":1}}}'
mkfifo "$tmp/hold"
start hold.log clvm-lock --socket "$tmp/3.sock" held -- sh -c "echo \$CLUSTER_LOCK_GENERATION; read -r end <'$tmp/hold'"
wait_for 10 grep -q 2 "$tmp/hold.log"
first=$(leader 1)
down "$first"
other=$((first % 3 + 1))
third=$((other % 3 + 1))
lock "$other" -w 60 after-the-leader -- true || fail "no lock after the leader was killed: $(stat "$other")"
quorate "$other" "$third"
wait_for 10 sh -c "cluster-stat --socket '$tmp/$other.sock' | grep -q 'lost'"
if [ "$first" != 3 ]; then
    fails 1 lock "$other" -n held -- true
    grep -q "held by $net.3 in EX since .* (pid " "$tmp/err" || fail "$(cat "$tmp/err")"
fi
fails 1 lock "$third" -n keep -- true
grep -q "held by $net.2 in EX since .* (for the test)" "$tmp/err" || fail "$(cat "$tmp/err")"

# The daemon comes back with the same log and the next incarnation. Its host still has its sticky lock.
join "$first"
quorate 1 2 3
wait_for 10 sh -c "cluster-stat --socket '$tmp/$other.sock' | grep -c ' member ' | grep -qx 3"
equal 'asked again' "$(ctl 2 '{"id":4,"op":"lock","resource":"keep","mode":"EX","sticky":true}')" \
    '{"id":4,"ok":{"granted":{"generation":1}}}'

# A daemon is killed and started again at once while a command runs under a lock. The command is stopped
# before anybody else gets the lock.
if [ "$first" != 3 ]; then
    down 3
    join 3
    lock 1 -w 60 held -- true || fail "the lock of a command that lost its daemon is not freed"
    grep -q 'the lock is lost' "$tmp/hold.log" || fail "$(cat "$tmp/hold.log")"
fi

# Locks are listed, given back, and gone.
cluster-stat --socket "$tmp/1.sock" locks | grep -q "^keep	granted	$net.2	EX	1	[0-9]*	host	-	for the test$" ||
    fail "$(cluster-stat --socket "$tmp/1.sock" locks)"
ctl 2 '{"id":1,"op":"unlock","resource":"keep","sticky":true}' >"$tmp/out"
lock 3 -n keep -- true || fail 'a lock given back is still held'

# A daemon that is stopped cleanly hands the lead over, so that nobody waits for an election, which takes
# longer than a second. On a busy machine everything may take longer, but not every time.
handed_over() {
    quorate 1 2 3
    first=$(leader 1)
    down "$first" TERM
    other=$((first % 3 + 1))
    lock "$other" -w 1 handed-over -- true && return
    join "$first"
    return 1
}
handed_over || handed_over || handed_over || fail "no leader a second after a clean stop: $(stat "$other")"
