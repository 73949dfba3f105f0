#!/bin/sh
# Two of three hosts are lost at once. The third goes on when a person has named both, as fivenines-trouble(7) says.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
settle() { join "$1"; }

fence_conf 3
for number in 1 2 3; do power "$number"; done
quorate 1 2 3
for number in 1 2 3; do sticky "$number" "of$number"; done
broken
for number in 1 2; do down "$number"; done
is_alone() { ! stat 3 >/dev/null; }
wait_for 20 is_alone
export CLUSTER_SOCKET="$tmp/3.sock"

echo 'one name is not enough'
has_no_leader() { ! cluster-fence --yes --ack "$net.1" --i-am-the-newest 2>"$tmp/err" && grep -q 'other voters' "$tmp/err"; }
wait_for 20 has_no_leader
grep "cluster-fence --ack $net.1 --ack $net.2 --i-am-the-newest" "$tmp/err"
is_alone

echo 'both are'
example fivenines-trouble.7 majority "s/node/$net./g; s/\$/ --yes/"
quorate 3
free 3 of1
free 3 of2
fails 1 free 3 of3

echo 'they return, and vote again'
well
for number in 1 2; do
    power "$number"
    quorate "$number"
done
has_three_votes() { stat 3 | grep '^votes *3 of 3'; }
wait_for 30 has_three_votes
free 1 of2
