#!/bin/sh
# A guest of 256 GiB moves, and xl takes longer for each step than a small guest's limits allow. This needs no emulated
# hosts, but ten minutes.
. "$(dirname -- "$0")/../lib/base.sh"
export XL_MEMORY=300000
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/moving.sh"
head -c 32M /dev/urandom >"$(memory a)"
echo 262144 >"$tmp/a/xl/size-$domain"

echo 'the destination fails, and is slow to free the memory'
: >"$tmp/b/xl/fail-built"
held b freeing
kill "$(cat "$tmp/migrate.pid")"
sleep 100
release
stays interrupted
rm "$tmp/b/xl/fail-built"

echo 'a suspended guest does not wait that long'
a_switch 100mbit 2m
writes 8192 100000000
begin
wait_for 60 test -e "$tmp/a/xl/suspended"
sleep 0.5
kill -STOP "$(cat "$tmp/b/receive.pid")"
wait_for 15 grep -q 'resuming at sender' "$tmp/err"
kill -CONT "$(cat "$tmp/b/receive.pid")"
stays 'has accepted no data for 30 s'
writes 0 0

echo 'the destination is slow to find the memory, and the source to free it'
: >"$tmp/a/xl/hold-freeing"
held b reading
sleep 310
release
wait_for 30 test -e "$tmp/a/xl/at-freeing"
sleep 130
rm "$tmp/a/xl/hold-freeing"
arrives
! grep -E 'stay shared|not done after' "$tmp"/receive-*.log || fail 'a limit was too short'
