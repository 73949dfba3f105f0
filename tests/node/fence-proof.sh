#!/bin/sh
# A pair's fence device from cluster-setup counts from its trial until the system moves to another machine. Then replace
# drops it, and also one that was written by hand.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/machines.sh"
. "$top/tests/lib/proofs.sh"
for number in 1 2; do a_machine $number; done
types() { on "$1" "$2" >"$tmp/out" 2>&1 || fail "$2: $(cat "$tmp/out")"; }
said() { grep -qF -- "$1" "$tmp/out" || fail "not said: $1: $(cat "$tmp/out")"; }
counts() { on 1 'cluster-stat fences --json' | jq -e ".nodes[] | select(.node == \"$1\").methods != []" >/dev/null; }
waits() { on 1 'cluster-stat --check --json || :' | jq -e ".findings[] | select(.cause == \"unproven $1\")" >/dev/null && ! counts "$1"; }
# knows_machine DIGIT: the keeper of node2 has recorded the cards that have this digit.
knows_machine() { on 1 'cluster-stat keys fence/machines/node2' | grep "00005e00$1"; }
# moves DIGIT: the system of node2 boots in a machine with other cards.
moves() {
    switches_off 2
    for card in 0 1; do ip -n "$(ns machine2)" link set eth$card address "00:00:5e:00:${1}3:${card}2"; done
    echo "00005e00${1}312" >"$tmp/machine2/mac"
    for number in 1 2; do ip -n "$(ns machine$number)" neighbour flush all; done
    boots 2
    wait_for 30 knows_machine "$1"
    discover
}
types 1 'cluster-setup create --write --transport aoe --network eth1 node1:/dev/sd1 node2:/dev/sd2'
wait_for 20 knows_machine 5

echo "the device of the host on which it is typed waits, and the other one's is tried"
types 1 'cluster-setup fence --write node1 outlet plug=1'
said 'type on another host: cluster-fence test --really node1'
waits node1 || fail 'a device counts without a trial'
: >"$tmp/outlet2.works"
start typed.log on-machine 1 'cluster-setup fence --write node2 outlet plug=2'
typist=$pid
(wait_for 20 test -e "$tmp/outlet2.switched") || fail "there is no trial: $(cat "$tmp/typed.log")"
switches_off 2
boots 2
wait "$typist" || fail "$(cat "$tmp/typed.log")"
rm "$tmp/outlet2.works"
counts node2 || fail "the device does not count: $(cat "$tmp/typed.log")"
types 1 'cluster-setup fence --write node2 outlet plug=2 username=other'
counts node2 || fail 'another user has cost the proof'
wait_for 20 on 2 cluster-stat
types 1 'cluster-setup replace --write node2 node2:/dev/sd2'
counts node2 || fail 'the same machine has lost its device'

echo 'other cards void the proof'
moves 6
waits node2 || fail 'the device of the former machine counts'

echo 'a device that was written by hand counts on, until replace is told of the move'
types 1 "$vouches_for_devices"
moves 7
counts node2 || fail 'a device that was written by hand does not count'
types 1 'cluster-stat --check || :'
said 'CLUSTER WARNING'
types 1 'cluster-setup replace --write node2 node2:/dev/sd2'
said 'node2 does not get the fence devices'
equal 'the devices' "$(on 1 'cluster-conf show' | grep -o 'outlet-node.' | sort -u)" outlet-node1
