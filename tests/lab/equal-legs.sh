#!/bin/sh
# The comparison that ends each lab test finds one wrong byte on each kind of disk, and takes no busy volume for a wrong one.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
hosts_up 2 --no-xen --disk 1024G --disk 64M
a_group
daemon node1 vg-keeper vg-keeper
also_exports node2 1 1 /dev/vdb
await node1 30 'aoe-discover && aoe-stat e1.1'
# The legs of vg/split have two segments, and one leg of vg/ssd is in a qcow2 file.
on node1 'set -e; vg-tool lvcreate -m 1 -n split -L 4M vg; vg-tool lvcreate -m 1 -n busy -L 4M vg; vg-tool lvextend -L 8M vg/split
    vg-tool vgextend vg /dev/etherd/e1.1; vg-tool lvcreate -m 1 -n ssd -L 8M vg /dev/vdc /dev/etherd/e1.1
    modprobe loop; truncate -s 32M /run/disk; losetup /dev/loop7 /run/disk
    vg-tool vgcreate loop /dev/loop7; vg-tool lvcreate -m 1 --alloc anywhere -n file -L 8M loop'
await node1 60 '[ $(vg-tool lvs -a -o copy_state | grep -c current) = 8 ] && [ $(dmsetup status | grep -c "AA .* idle") = 4 ]'

compares() (legs_in_sync_are_equal "$@")
# says STATUS PATTERN [VG/LV]
says() { fails "$1" compares ${3:+"$3"} && cat "$tmp/out" && { grep -q "$2" "$tmp/out" || fail "not said: $2"; }; }
# writes_byte DEVICE: at 5 MiB, without a flush.
writes_byte() { on node1 "printf x | dd of=$1 bs=4k seek=1280 conv=sync oflag=direct status=none"; }

for volume in vg/split vg/ssd loop/file; do
    writes_byte "/dev/mapper/${volume%/*}-${volume#*/}_rimage_1-path"
    says 1 "$volume: DIFFERENT .*: 5242880+512\$" $volume
    only_ranges_count $volume 0+5M 6M+2M
    says 0 "$volume: equal .* but only" $volume
    all_ranges_count $volume
    writes_byte /dev/$volume
done
says 1 'no disk has that volume' vg/none

daemon node1 writer "sh -c 'until [ -e /run/enough ]; do dd if=/dev/urandom of=/dev/vg/busy bs=4k count=64 oflag=direct; done'"
await node1 30 'grep records /run/writer.log'
says 0 'vg/busy: equal' vg/busy
on node1 'touch /run/enough'
await node1 30 '! kill -0 $(cat /run/writer.pid)'
legs_in_sync_are_equal

echo 'without a host, without a quorum, and without a record'
"$LAB" kill node2
await node1 30 '! cluster-stat'
says 0 'vg/split: equal' vg/split
on node1 'mv /run/cluster/cluster-join.sock /run/hidden'
says 1 'no host tells'
on node1 'mv /run/hidden /run/cluster/cluster-join.sock'
