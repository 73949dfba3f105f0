#!/bin/sh
# Filters that close by themselves cut off a host whose daemon stands still, and the others wait only for them.
# tests/lab/deadline.sh has the other cases.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/filters.sh"

# The short bound is 4 s, and the long one 7 s.
three_nodes 4 0
for number in 1 2 3; do enter $number; done
quorate 1 2 3
takes 1 D_web
wait_for 10 has_short_bound 1
is_open

began=$(date +%s%3N)
kill -STOP "$(daemon 1)"
is_taken_over 1 D_web 3000 30000
is_closed
grep -q '4004 ms have passed' "$tmp/join2.log" || fail "not the short bound: $(grep fenced "$tmp/join2.log")"

echo 'the fenced host does not open'
kill -CONT "$(daemon 1)"
wait_for 10 grep -q 'has been fenced' "$tmp/join1.log"
! wait "$(daemon 1)" || fail 'its daemon ends as if all were well'
is_closed
