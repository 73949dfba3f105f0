#!/bin/sh
# The aoe driver gives a disk up and gets it back a thousand times, on a busy host. Gates count on that. The driver has a
# timer for each disk, and if that stopped, a request to the silent disk would never end.
# shellcheck disable=SC2016 # single quotes keep words for the shell in the host
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 1 --no-xen
for slot in $(seq 100); do
    truncate -s 1M "$tmp/$slot.img"
    start "$slot.log" "$LAB" net "$lab_bin/aoe-vblade" 1 "$slot" storage "$tmp/$slot.img"
done
on node1 'modprobe aoe aoe_deadsecs=1 aoe_iflist=eth1'
daemon node1 busy "sh -c 'while :; do :; done'"
for round in $(seq 10); do
    await node1 30 'aoe-discover; [ $(cat /sys/block/etherd*/state | grep -cx up) = 100 ]'
    "$LAB" cut node1 eth1
    "$LAB" exec -n --timeout 90 node1 sh -c 'for disk in /dev/etherd/e1.*; do
        dd if=$disk of=/dev/null count=1 iflag=direct 2>/dev/null & done; wait' || :
    equal "disks that are down in round $round" "$(on node1 'cat /sys/block/etherd*/state | grep -c ^down')" 100
    "$LAB" join node1 eth1
done
