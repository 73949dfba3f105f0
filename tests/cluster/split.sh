#!/bin/sh
# Both nodes of a pair went on alone, because a person confirmed that the other one was off. When they hear
# each other again, each reports that first, and grants nothing more.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/spaces.sh"
requires cluster-fence

token=500
conf 2 'two_node="1" expected_votes="1"'
spaces 2
for number in 1 2; do
    # shellcheck disable=SC2034 # for join
    boot=b$number
    settle "$number"
done
quorate 1 2
for number in 1 2; do wait_for 30 members "$number" 2; done
cut 1 2
for number in 1 2; do wait_for 20 inquorate "$number"; done
for number in 1 2; do
    cluster-fence --socket "$tmp/$number.sock" --ack "$net.$((3 - number))" --yes >"$tmp/out" 2>&1 || fail "$(cat "$tmp/out")"
done
quorate 1 2
clvm-lock take --socket "$tmp/1.sock" --host D_web >"$tmp/out" || fail "$(cat "$tmp/out")"
mend 1 2
for number in 1 2; do
    wait_for 30 inquorate "$number"
    stat "$number" | head -n 1 | grep -q '^DANGER .*went on alone, and so did this node' || fail "$(stat "$number")"
    stat "$number" | sed -n 2p | grep -q '# .*stop its domains .*rm -r /var/lib/cluster' || fail "$(stat "$number")"
    cluster-stat --socket "$tmp/$number.sock" --json | grep -q '"danger":\[{"what":' || fail 'JSON says nothing of it'
    fails 1 lock "$number" -n new -- true
done
clvm-lock list --socket "$tmp/1.sock" | grep -q "^D_web  *granted" || fail 'what is held is not held any more'
clvm-lock drop --socket "$tmp/1.sock" --host D_web || fail 'what is held cannot be given back'

# One of them starts again with an empty state directory, and all is well.
down 2
rm -rf "$tmp/state2"
# shellcheck disable=SC2034 # for join
boot=b3
settle 2
quorate 1 2
for number in 1 2; do wait_for 30 members "$number" 2; done
lock 2 -w 20 new -- true || fail "$(stat 2)"
