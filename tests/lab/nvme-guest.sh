#!/bin/sh
# What NVMe/TCP carries and AoE does not, under a real guest: its second disk has sectors of 4096 bytes, and its fstrim
# reaches both hosts' disks.
# shellcheck disable=SC2016 # commands for the hosts
export TRANSPORT=nvme
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
hosts_up 2
cleanup clues
a_kept_domain

# A loop device punches a hole into its file for each discard.
for number in 1 2; do
    on node$number "set -e; modprobe loop; truncate -s 48M /run/ssd; \$(which losetup) --sector-size 4096 /dev/loop7 /run/ssd
        echo 1 $number eth1 /dev/loop7 >>/etc/cluster/exports; kill -HUP \$(pidof nvme-disks)"
done
await node1 30 'aoe-stat e1.2'
await node2 30 'aoe-stat e1.1'
on node1 'set -e; vg-tool vgcreate ssd /dev/loop7 /dev/etherd/e1.2; vg-tool lvcreate --erase -m 1 -L 32M -n data ssd
    mkfs.ext4 -q /dev/ssd/data; xen-domctl set web --add-disk phy:ssd/data,xvdb,w'
has_disk() { in_guest 'cat /sys/block/xvdb/queue/logical_block_size' | grep -x 4096; }
wait_for 30 has_disk
lines() { for host in node1 node2; do on $host 'cat /run/ssd | gzip -1' | zcat | grep -ac 'a line$' || :; done | xargs; }

in_guest 'mount -t ext4 /dev/xvdb /tmp && yes a line | head -n 100000 >/tmp/file; umount /tmp'
equal 'the file on both disks' "$(lines)" '100000 100000'
mark
on "$here" "xen-domctl migrate web $other"
runs_on
equal 'the file after a move' "$(in_guest 'mount -t ext4 /dev/xvdb /tmp && wc -l </tmp/file && rm /tmp/file && sync')" 100000
equal 'what is left of it' "$(lines)" '100000 100000'
in_guest 'fstrim /tmp'
equal 'the same after fstrim' "$(lines)" '0 0'
