#!/bin/sh
# A guest with one busy processor has the same short pause, however many idle ones it has.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/moving.sh"
a_switch 100mbit 2m
# The link needs 3.8 s for this memory, and the guest writes all of it in less.
head -c 45M /dev/urandom >"$(memory a)"
writes 11520 3500

for count in 1 16 64; do
    echo $count >"$tmp/$here/xl/vcpus"
    : >"$tmp/$here/xl/log"
    begin
    arrives
    cap=$(awk '/^sched-credit2 .* -c / { print $NF; exit }' "$tmp/$there/xl/log")
    pause=$(sed -n 's/.*stood still for \([0-9.]*\).*/\1/p' "$tmp/err")
    echo "$count processors: first cap $cap%, pause $pause s"
    # A busy machine delays a listing, so the guest may seem to have used a little more than it has.
    [ "$cap" -le 60 ] || fail 'it was not slowed'
    jq -en "$pause < 3" >/dev/null || fail 'the pause is long'
    : "${first_pause:=$pause}"
    [ -z "${RATIO-}" ] || jq -en "$pause <= $RATIO * $first_pause" >/dev/null || fail 'the pause is longer than with one processor'
done
