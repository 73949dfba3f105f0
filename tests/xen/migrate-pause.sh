#!/bin/sh
# Guests move over a slow link. Their pause is measured and booked, kept short, and limited if a person asks.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/moving.sh"
has() { head -c "$1" /dev/urandom >"$(memory "$here")"; }
said() { sed -n "s/.*$1 \([0-9]*\).*/\1/p" "$tmp/err"; }
cap() { cat "$tmp/$1/xl/cap"; }
# is_unlimited HOST: a migration holds the lock that keeps xen-keeper from limiting the guest's disks.
is_unlimited() { [ -e "$tmp/$1/run/.limits.lock" ] && grep -q "^[0-9]*: OFDLCK .*:$(stat -c %i "$tmp/$1/run/.limits.lock") " /proc/locks; }
# put KEY JSON: as a keeper or `enroll' would.
put() { ask a "$(jq -cn --arg key "xen/$1/$domain" --arg value "$2" '{id: 1, op: "put", $key, $value}')" | grep '"ok"'; }

echo 'zeros and text do not travel whole, and the pause is booked'
put domain '{"file":"","memory":64}'
put outages '{"from":1700000000}'
# Memory is compressed only while the link is slower than the source, which a busy machine slows down too.
a_switch 10mbit 256k
{ head -c 2M /dev/urandom && yes 'the same line' | head -c 32M && head -c 32M /dev/zero; } >"$(memory a)"
# On a slow link the kernel may keep the socket's buffer smaller than our window.
buffers=$(at a cat /proc/sys/net/ipv4/tcp_wmem)
echo '4096 16384 524288' | at a tee /proc/sys/net/ipv4/tcp_wmem
before=$(port bytes)
held b built
is_unlimited a || fail 'a disk limit would hide requests from the drain'
sleep 2
release
echo "$buffers" | at a tee /proc/sys/net/ipv4/tcp_wmem
wire=$(($(port bytes) - before))
arrives
[ "$wire" -lt $((24 << 20)) ] || fail "$wire bytes on the wire"
[ "$(said 'stood still for')" -ge 2 ] || fail "$(cat "$tmp/err")"
says '3 rounds of copying took'
at a cluster-stat availability --json | jq -e --argjson said "$(said 'stood still for')" '.away.migration - $said | IN(0, 1)'
! grep sched "$tmp/a/xl/log" || fail 'an idle guest was slowed'

echo 'a pause that reaches its limit is ended'
ports_have 100mbit 2m
has 1M
held a built --max-pause 0.5
wait_for 30 grep -q 'resuming at sender' "$tmp/err"
release
stays 'has stood still for more than the 0.5 s of --max-pause'

echo 'a guest that writes faster than the link is slowed, and the queue of the switch stays short'
has 45M
writes 11520 3500
echo 90 >"$tmp/b/xl/cap"
begin
wait_for 30 test -e "$tmp/a/xl/domains/$domain--incoming"
! is_unlimited b || fail 'its disks have no limit while its memory is copied'
queue=$(queue_during "$moving")
arrives
cat "$tmp/err"
says 'slowed to 1/2 of its CPU time'
grep -q '^sched-credit2 -d [0-9]* -c 45$' "$tmp/b/xl/log" || fail 'its own cap was not halved'
[ "$(said now:)" -lt $((5 * 45 << 20)) ] || fail 'the rounds have not shrunk'
equal 'its own cap' "$(cap b)" 90
[ "$queue" -lt $((512 << 10)) ] || fail "$queue bytes wait in the switch"

echo 'if that does not help, the enrolled limit calls the move off before the guest stops'
put domain '{"file":"","memory":64,"max_pause_ms":100}'
has 17M
writes 4352 100000000
begin
stays 'would stand still for more than the 0.1 s of --max-pause'
[ ! -e "$tmp/a/xl/suspended" ] || fail 'it was suspended'
equal 'its cap, and its pause' "$(cap a) $(said 'stood still for')" '0 '

echo 'a killed move does not leave it slow'
begin
wait_for 30 grep -q 'slowed to' "$tmp/err"
kill -KILL "$(cat "$tmp/migrate.pid")"
ends_with 137
[ "$(cap a)" != 0 ] || fail 'it is not slowed'
wait_for 30 at a xen-domctl tend "$domain"
equal 'its cap' "$(cap a)" 0

for limit in 0 nan 1e99 1s; do
    fails 2 at a xen-domctl migrate --max-pause $limit "$domain" "$(address b)"
    says 'from 0.1 to 86400'
done
