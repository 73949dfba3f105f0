#!/bin/sh
# A command changes the record of a mirror's legs while that is written again and again, as vg-keeper does in a resync.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/cluster.sh"
requires jq

conf 1
states_in_memory
join 1
quorate 1
export CLUSTER_CONF="$tmp/cluster.conf" CLUSTER_SOCKET="$tmp/1.sock"

new_disk a 32M && first=$disk
new_disk b 32M && second=$disk
disks="$first $second" && lvm_conf ""
ours vgcreate -q -s 1M v "$first" "$second"
ours lvcreate -q -an -m 1 -l 2 -n raid v "$first" "$second" 2>/dev/null
record() { cluster-stat keys xen/mirrors/ --json; }

start writer.log python3 "$top/tests/lib/python/keys.py" touch "$(record | jq -r .key)" 3000 "$tmp/writes" "$tmp/1.sock"
writer=$pid
wait_for 10 test -s "$tmp/writes"
ours lvchange -q -y --rebuild "$second" v/raid
wait "$writer"
equal 'the legs that need a full resync' "$(record | jq -c '.value | fromjson | [.legs[].rebuild]')" '[false,true]'
ours lvs -a v 2>&1 | grep 'WARNING: v/raid_rimage_1 is a stale leg since '
