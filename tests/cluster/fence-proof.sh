#!/bin/sh
# A trial shows which machine a fence method resets. One that waits for its trial fences nobody.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
requires cluster-fence jq
settle() { join "$1"; }

# The file was written by hand, and the cables of the hosts 2 and 3 are swapped.
fence_conf 3
sed -i '/nodeid="[23]"/s|<proof/>||' "$tmp/cluster.conf"
for number in 1 2 3; do power "$number"; done
quorate 1 2 3
daemon 3 >"$tmp/room/2.power"
daemon 2 >"$tmp/room/3.power"
export CLUSTER_SOCKET="$tmp/1.sock"
# finding NODE FIELD
finding() { { cluster-stat --check --json || :; } | jq -r ".findings[] | select(.cause == \"unproven $net.$1\").$2"; }
counting() { cluster-stat fences --json | jq ".nodes[] | select(.node == \"$net.$1\").methods | length"; }

echo 'a method without a proof counts, and the check names the trial'
equal 'the command' "$(finding 2 command)" "cluster-fence test --really $net.2"
equal 'the methods that count, and the finding about a proven one' "$(counting 2) $(finding 1 what)" '1 '

echo 'a method that switches another machine fails its trial, and counts no longer'
fails 1 cluster-fence test --really --yes "$net.2"
grep -q "$net.2 still runs, and $net.3 has gone down" "$tmp/out" || fail "$(cat "$tmp/out" "$tmp/err")"
equal 'the methods that count' "$(counting 2)" 0
power 3
quorate 1 2 3
sticky 2 disk
: >"$tmp/room/log"
down 2
waits_for_a_person() { cluster-stat fences --json | jq -e ".pending[] | select(.node == \"$net.2\").state | length > 0"; }
wait_for 10 waits_for_a_person
fails 1 lock 1 -w 1 disk -- true
equal 'what was switched' "$(cat "$tmp/room/log")" ''
power 2
quorate 1 2 3
wait_for 10 free 1 disk

echo 'a host that only comes back in the same boot was not reset'
# trial TIMEOUT COMMAND...: the command starts host 2 after the switch has ended it. Sets $code.
trial() {
    : >"$tmp/room/log"
    start trial.log cluster-fence --timeout "$1" test --really --yes "$net.2"
    tester=$pid
    shift
    wait_for 10 grep 'has fallen silent' "$tmp/trial.log"
    "$@"
    code=0
    wait "$tester" || code=$?
}
trial 2 again 2
equal 'the exit status, and the methods that count' "$code $(counting 2)" '1 0'
quorate 1 2 3

echo 'with the right cable it counts'
trial 60 power 2
equal 'the exit status, the methods that count, and the finding' "$code $(counting 2) $(finding 2 what)" '0 1 '
equal 'the finding about the other host' "$(finding 3 level)" warning
