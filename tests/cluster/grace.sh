#!/bin/sh
# The grace changes while hosts hold locks. With the times that cluster-setup then has, a dead host's lock is free after 17 to 22 s.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires jq

token=1000
conf 3
sed -i 's|<clusternodes>|<watchdog device="/proc/self/fd/9" timeout="10" quorum_grace="8"/>&|' "$tmp/cluster.conf"
for number in 1 2 3; do
    cp "$tmp/cluster.conf" "$tmp/$number.conf"
    start "join$number.log" cluster-join --conf "$tmp/$number.conf" --node "$net.$number" --state "$tmp/state$number" \
        --socket "$tmp/$number.sock" --key "$tmp/key" --boot "boot$number" --leftovers "$tmp/none" 9>"$tmp/fed$number"
    echo "$pid" >"$tmp/$number.pid"
done
quorate 1 2 3
for number in 1 2 3; do clvm-lock take --socket "$tmp/$number.sock" --host "disk$number"; done
bound() { ctl 1 '{"id":1,"op":"fences"}' | jq '.ok.fences.nodes[2].bound'; }
bound_is() { [ "$(bound)" = "$1" ]; }
export CLUSTER_SOCKET="$tmp/1.sock"

echo 'the timeout stays'
cluster-conf show | sed 's/config_version="1"/config_version="2"/; s/timeout="10"/timeout="9"/' >"$tmp/next.conf"
fails 1 cluster-conf update "$tmp/next.conf"
grep 'is armed' "$tmp/err"

echo "the manual's command; the longer bound stays until a silent host has confirmed the shorter one"
kill -STOP "$(daemon 3)"
example cluster.conf.5 grace || [ $? = 1 ]
cluster-conf show | grep 'quorum_grace="5"'
equal 'the bound' "$(bound)" 22
kill -CONT "$(daemon 3)"
wait_for 20 bound_is 19

began=$(date +%s%3N)
kill -KILL "$(daemon 3)"
lock 1 disk3 -- true
took=$(($(date +%s%3N) - began))
# The bound is 18.02 s, which shows as 19. It counts from the last heartbeat, which may be a token time old.
[ $took -ge 17000 ] || fail "free after $took ms, when the host may still run"
[ $took -le 22000 ] || fail "free after $took ms, which is more than 22 s"
