#!/bin/sh
# The aoe driver fails disks and gets them back, again and again, on a host that is too busy to run the kernel's workers.
# There the driver stops a failed disk's timer, so that the next request to a silent target would never end. aoe-warm
# prevents that.
# shellcheck disable=SC2016 # single quotes keep words for the shell in the host
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
transport=aoe
hosts_up 1 --no-xen
give_programs node1
cleanup '"$LAB" exec -n --timeout 20 node1 sh -c "aoe-stat; tail /run/warm*.log"'
on node1 'modprobe aoe aoe_deadsecs=1 aoe_iflist=eth1; mountpoint -q /sys/kernel/debug || mount -t debugfs debugfs /sys/kernel/debug'
for slot in 1 2 3 4; do
    truncate -s 1M "$tmp/$slot.img"
    start "$slot.log" "$LAB" net "$lab_bin/aoe-vblade" 1 "$slot" storage "$tmp/$slot.img"
    daemon node1 "warm$slot" aoe-warm --interval 0.2 "e1.$slot"
done
# all_said TEXT: waits until each aoe-warm has logged this once in each round.
all_said() { await node1 30 "aoe-discover; [ \$(cat /run/warm?.log | grep -c '$1') -ge $((round * 4)) ]"; }
for round in 1 2 3 4; do
    echo "round $round"
    all_said 'round trip'
    "$LAB" cut node1 eth1
    on node1 'for _ in $(seq $(nproc)); do chrt --fifo 2 timeout 4 chrt --fifo 1 sh -c "while :; do :; done" & done; wait'
    all_said 'read: I.O error'
    await node1 10 '[ -z "$(aoe-stat)" ]'
    "$LAB" join node1 eth1
done
on node1 '! dmesg | grep -E "BUG|WARNING|Oops"'
