#!/bin/sh
# scripts/sbin/aoe-fenced: when hosts are fenced, the survivors fail their AoE disks. The cluster and the targets
# are real, and a script plays the driver's files.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires cluster-fence aoe-flush
netns target
netns client
veth target client
. "$top/tests/lib/aoe-driver.sh"
fenced() { in_ns client env CLUSTER_SOCKET="$tmp/1.sock" "$top/scripts/sbin/aoe-fenced" "$@"; }
# follow LOG PAIR...: runs aoe-fenced in the background; $pid is its process.
follow() {
    log=$1
    shift
    start "$log" ip netns exec "$(ns client)" env CLUSTER_SOCKET="$tmp/1.sock" "$top/scripts/sbin/aoe-fenced" "$@"
}
fenced --help | grep -q 'aoe-fenced NODE=eX.Y' || fail "$(fenced --help)"
fails 2 fenced
fails 2 fenced n3
fails 2 fenced n3=sdb

conf 5
for node in 1 2 3 4 5; do join "$node"; done
quorate 1 2 3 4 5
# Nodes 3 and 5 export e7.3 and e7.5, and will be fenced. The target of e7.4 works all the time.
truncate -s 3M "$tmp/4"
start target.log ip netns exec "$(ns target)" aoe-vblade 7 4 eth1 "$tmp/4"
wait_for 10 test -s "$tmp/target.log"
device e7.3 up "1 0"
device e7.4 up "0 0"
device e7.5 up "1 0"
state() { cat "$tmp/sys/block/etherd!$1/state"; }
driver e7.3
driver e7.5
follow fenced.log "$net.2=e7.4" "$net.3=e7.3,e7.9" "$net.5=e7.5"

pending() { [ "$(cluster-fence --socket "$tmp/1.sock" list | grep -c '^pending')" = "$1" ]; }
for node in 3 5; do
    ctl $node "{\"id\":1,\"op\":\"lock\",\"resource\":\"disk$node\",\"mode\":\"EX\",\"sticky\":true}" | grep -q granted ||
        fail "no lock for node $node"
done
for node in 3 5; do down $node; done
wait_for 15 pending 2
equal "lost is not fenced" "$(state e7.3) $(state e7.5) $(cat "$tmp/fenced.log")" "up up "
# cluster-fence refuses this until all other nodes have noticed that the node is gone.
acknowledged() { cluster-fence --socket "$tmp/1.sock" --ack "$net.$1" --yes >"$tmp/out" 2>&1; }
wait_for 15 acknowledged 3
wait_for 20 grep -q "e7.5: does not answer either" "$tmp/fenced.log"
equal "a silent target may be alive" "$(state e7.3) $(state e7.5)" "up up"
wait_for 15 acknowledged 5
wait_for 20 grep -q "aoe-fenced: $net.[35] is fenced: failed e7.3 e7.5\$" "$tmp/fenced.log"
equal "failed" "$(state e7.3) $(state e7.5)" "down,closewait down,closewait"
equal "not failed" "$(state e7.4)" up
equal "aoe_deadsecs" "$(cat "$parameter")" 180

# aoe-fenced also handles a fencing that happened shortly before its start. A disk that answers again stays as
# it is.
device e7.3 up "1 0"
driver e7.3
follow late.log "$net.3=e7.3"
wait_for 20 grep -q "aoe-fenced: $net.3 is fenced: failed e7.3\$" "$tmp/late.log"
equal "failed late" "$(state e7.3)" down,closewait
follow back.log "$net.3=e7.4"
wait_for 30 grep -q "e7.4 may keep mirrors waiting: aoe-flush --dead e7.4" "$tmp/back.log"
grep -q "answers: it is not dead" "$tmp/back.log" || fail "$(cat "$tmp/back.log")"
equal "not failed" "$(state e7.4)" up

# When aoe-fenced is ended, all its processes end, even while cluster-join is not running.
down 1
wait_for 10 grep -q 'waiting for cluster-join' "$tmp/back.log"
children() { cat "/proc/$1/task/$1/children"; }
family=$(for child in $(children "$pid"); do echo "$child" && children "$child"; done)
end "$pid"
gone() { for one in $family; do ! running "$one" || return 1; done; }
wait_for 10 gone
