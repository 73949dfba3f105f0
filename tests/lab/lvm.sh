#!/bin/sh
# vg-tool on a real device-mapper: what it activates is what Debian's lvm2 would, either can
# deactivate what the other activated, and a clustered volume is active on one host at a time and
# takes flushes on each.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
# AoE carries no flushes, and the tables that make up for that are tested here.
transport=aoe
hosts_up 2 --no-xen
give_programs node1 node2

# One group, changed by both in turn.
on node1 'vg-tool pvcreate /dev/vdb && vg-tool vgcreate -c n plain /dev/vdb && vg-tool lvcreate -n ours -L 40M plain'
on node1 'lvm lvcreate -y -n theirs -L 24M plain'
on node1 'lvm vgck plain'
for command in 'pvs' 'vgs' 'lvs' 'lvs -o lv_name,vg_name,lv_attr,lv_size,devices'; do
    equal "$command" "$(on node1 "vg-tool $command plain" 2>&1 || on node1 "vg-tool $command")" \
        "$(on node1 "lvm $command plain" 2>&1 || on node1 "lvm $command")"
done
for command in lvscan 'lvdisplay -m' 'lvdisplay -c' 'vgdisplay -A'; do
    equal "$command of active volumes" "$(on node1 "vg-tool $command")" "$(on node1 "lvm $command")"
done
equal "tables of both" "$(on node1 "dmsetup table plain-ours | cut -d' ' -f2-3")" "81920 linear"
mapped() { on node1 'dmsetup info -c --noheadings -o name,uuid,open,segments --sort name; dmsetup table; ls -l /dev/plain /dev/mapper | grep -c plain'; }
mapped >"$tmp/mixed"
on node1 'vg-tool vgchange -an plain'
equal "nothing active" "$(on node1 'dmsetup ls')" 'No devices found'
on node1 'lvm vgchange -ay plain'
mapped >"$tmp/lvm"
on node1 'vg-tool vgchange -an plain && vg-tool vgchange -ay plain'
mapped >"$tmp/ours"
equal "what is mapped by ours and by lvm2" "$(cat "$tmp/ours")" "$(cat "$tmp/lvm")"
on node1 'lvm vgchange -an plain'

# Data where the other reads it.
on node1 'vg-tool lvchange -ay plain/ours && echo here | dd of=/dev/plain/ours bs=4096 conv=sync oflag=direct status=none'
on node1 'vg-tool vgchange -an plain && lvm lvchange -ay plain/ours'
equal "data" "$(on node1 'head -n 1 /dev/plain/ours')" here

# An active volume has only its new names after a rename.
on node1 'vg-tool lvrename plain ours mine && vg-tool vgrename plain other'
equal "after the renames" \
    "$(on node1 'ls /dev/mapper /dev/other; head -n 1 /dev/other/mine; test ! -e /dev/plain || echo left' | xargs)" \
    '/dev/mapper: control other-mine /dev/other: mine here'
on node1 'vg-tool vgrename other plain && vg-tool lvrename plain mine ours'

# A restore does not take away a volume that is active.
on node1 'vg-tool vgcfgbackup -f /run/plain.vg plain && vg-tool lvcreate -y -n later -L 4M plain'
fails 5 on node1 'vg-tool vgcfgrestore -f /run/plain.vg plain'
on node1 'vg-tool lvchange -an plain/later && vg-tool vgcfgrestore -f /run/plain.vg plain && lvm vgck plain'

# A volume in use is not deactivated, and not removed.
on node1 'mkfs.ext4 -q /dev/plain/ours && mkdir -p /run/fs && mount /dev/plain/ours /run/fs'
fails 5 on node1 'vg-tool lvchange -an plain/ours'
fails 5 on node1 'vg-tool lvremove -y plain/ours'
fails 5 on node1 'vg-tool lvrename plain ours mine'

# It grows with its file system while it is mounted, and shrinks only when it is not.
sizes() {
    {
        on node1 'dmsetup table plain-ours' | awk '{ sum += $2 } END { print sum / 2 }'
        on node1 'dumpe2fs -h /dev/plain/ours 2>/dev/null' |
            awk '/^Block count/ { count = $3 } /^Block size/ { print count * $3 / 1024 }'
    } | xargs
}
on node1 'echo kept >/run/fs/file && vg-tool lvextend -r -L +24M plain/ours'
fails 5 on node1 'vg-tool lvreduce -r -L 32M plain/ours'
fails 5 on node1 'vg-tool lvreduce -L 32M plain/ours </dev/null'
on node1 'umount /run/fs'
equal "KiB of the device and the file system after lvextend" "$(sizes)" '65536 65536'
on node1 'vg-tool lvreduce -r -L 32M plain/ours && mount /dev/plain/ours /run/fs'
equal "and after lvreduce" "$(sizes) $(on node1 'cat /run/fs/file')" '32768 32768 kept'
on node1 'umount /run/fs && vg-tool lvremove -y plain/ours && lvm vgck plain'

# With udev, as on an installed host: the names of a volume must go with it, no matter which program
# deactivates it. Otherwise they would lead to the next volume.
daemon node1 udevd udevd
await node1 20 'udevadm control --ping'
with_udev() { on node1 "unset DM_DISABLE_UDEV; $*"; }
names() { on node1 'cd /dev && find plain mapper -name "*named*" -o -name "*theirs*" | sort | xargs'; }
with_udev 'vg-tool lvcreate -y -p r -n named -L 8M plain'
equal "names of a new volume, which was there twice" "$(names)" 'mapper/plain-named plain/named'
with_udev 'lvm lvchange -an plain/named && lvm lvchange -ay plain/theirs'
equal "names when lvm2 has deactivated ours" "$(names)" 'mapper/plain-theirs plain/theirs'
with_udev 'vg-tool vgchange -an plain'
equal "names when ours has deactivated theirs" "$(names)" ''
with_udev 'vg-tool vgchange -ay plain && vg-tool vgchange -an plain && vg-tool vgchange -ay plain'
equal "names in the end" "$(names)" 'mapper/plain-named mapper/plain-theirs plain/named plain/theirs'
equal "what waits for udev" "$(on node1 'dmsetup udevcookies' | sed 1d)" ''
with_udev 'lvm vgchange -an plain'
stop node1 udevd

# Two hosts, one disk of node1 seen by both.
a_cluster node1 node2
daemon node1 vblade aoe-vblade 0 0 eth1 /dev/vdc
on node2 'modprobe aoe && aoe-interfaces eth1'
await node2 30 'aoe-discover && aoe-stat e0.0'
on node1 'vg-tool pvcreate /dev/vdc && vg-tool vgcreate shared /dev/vdc && vg-tool lvcreate -an -n v -L 16M shared'
on node2 'vg-tool vgs --noheadings -o vg_name,vg_attr shared' | grep -q 'shared wz--nc' || fail "no clustered group on node2"
# pvs names the host of an AoE disk once that host has reported its addresses.
host_of_disk() { on node2 'vg-tool pvs --noheadings -o pv_host /dev/etherd/e0.0' | xargs; }
mac=$(on node1 'tr -d : </sys/class/net/eth1/address')
equal 'the host of the disk' "$(host_of_disk)" "$mac"
jq -cn --arg mac "$mac" '{id: 1, op: "put", key: "xen/host/node1", value: {macs: [$mac]} | tojson}' |
    on node2 'socat -t 3 - UNIX:/run/cluster/cluster-join.sock,shut-none'
equal 'the host of the disk' "$(host_of_disk)" node1
on node1 'vg-tool lvchange -aey shared/v'
fails 5 on node2 'vg-tool lvchange -aey shared/v'
grep -q node1 "$tmp/err" || fail "the refusal does not name the holder: $(cat "$tmp/err")"
fails 5 on node2 'vg-tool lvchange -asy shared/v'
fails 5 on node2 'vg-tool lvremove -y shared/v'
fails 5 on node2 'CLUSTER_CONF=/none CLUSTER_SOCKET=/none vg-tool vgimportclone /dev/etherd/e0.0'
grep -q 'may be in use in the cluster' "$tmp/err" || fail "$(cat "$tmp/err")"
fails 5 on node2 'vg-tool vgchange -cn shared'
fails 5 on node1 'vg-tool vgchange -cn shared'
equal "not active on node2" "$(on node2 'dmsetup ls')" 'No devices found'
# Flushes are taken on both, wherever the disk is; data goes to the disk and nowhere else.
flushes() { on "$1" "cat /sys/dev/block/\$(dmsetup info -c --noheadings -o major,minor --separator : shared-${2:-v})/queue/write_cache"; }
equal "write cache where the disk is" "$(flushes node1)" 'write back'
equal "table where the disk is" "$(on node1 'dmsetup table shared-v' | cut -d' ' -f3)" linear
on node1 'vg-tool lvchange -an shared/v'
on node2 'vg-tool lvchange -aey shared/v'
equal "write cache where it is seen over AoE" "$(flushes node2)" 'write back'
equal "table where it is seen over AoE" "$(on node2 'dmsetup table shared-v' | cut -d' ' -f3)" delay
on node2 'echo over AoE | dd of=/dev/shared/v bs=4096 conv=sync,fsync oflag=direct status=none'
equal "blocks of the flush sink" "$(on node2 'stat -c %b /run/lvm/flush-sink')" 0
# Only the host that has it active shrinks or renames it. Behind a gate it can only grow.
fails 5 on node1 'vg-tool lvreduce -y -L -4M shared/v'
daemon node2 keeper vg-keeper
on node1 'vg-tool lvextend -L +4M shared/v'
stop node2 keeper
equal "table after lvextend" "$(on node2 'dmsetup table shared-v' | cut -d' ' -f2-3)" '40960 delay'
on node2 'vg-tool lvrename shared v w'
fails 5 on node1 'vg-tool lvchange -ay shared/w'
on node2 'vg-tool lvrename shared w v'
on node2 'modprobe dm-multipath; modprobe dm-round-robin; vg-tool lvchange --gate shared/v'
on node2 'vg-tool lvextend -L +4M shared/v'
fails 5 on node2 'vg-tool lvreduce -y -L -4M shared/v'
grep -q 'behind a gate' "$tmp/err" || fail "no word of the gate: $(cat "$tmp/err")"
fails 5 on node2 'vg-tool lvrename shared v w'
# With a snapshot it takes flushes as before, and stays on one host. So does a pool with its volumes.
fails 5 on node1 'vg-tool lvcreate -s -L 4M -n s shared/v'
on node2 'vg-tool lvcreate -s -L 4M -n s shared/v && vg-tool lvcreate -T -L 8M -V 4M -n t shared/p'
for volume in v s t; do equal "write cache of $volume" "$(flushes node2 $volume)" 'write back'; done
fails 5 on node2 'vg-tool lvchange -asy shared/v'
grep -q 'cannot migrate.*lvremove shared/s' "$tmp/err" || fail "no word of the snapshot: $(cat "$tmp/err")"
for command in 'lvchange -ay shared/s' 'lvremove -y shared/s' 'lvchange -ay shared/t' 'lvcreate -V 4M -T shared/p'; do
    fails 5 on node1 "vg-tool $command"
    grep -q node2 "$tmp/err" || fail "$command does not name the holder: $(cat "$tmp/err")"
done
on node2 'vg-tool lvchange -an shared/t shared/v'
on node1 'vg-tool lvchange -ay shared/t shared/s'
equal "the snapshot on the other host" "$(on node1 'head -n 1 /dev/shared/s')" 'over AoE'
on node1 'vg-tool lvremove -y shared/s shared/p'
on node1 'vg-tool lvchange -aey shared/v'
equal "what was written over AoE" "$(on node1 'head -n 1 /dev/shared/v')" 'over AoE'
# Shared inside a hand-over: both have it, and neither can be alone until the other lets go.
on node1 'vg-tool lvchange -asy shared/v'
on node2 'vg-tool lvchange -asy shared/v'
fails 5 on node2 'vg-tool lvchange -aey shared/v'
on node1 'vg-tool lvchange -an shared/v'
on node2 'vg-tool lvchange -aey shared/v'
fails 5 on node1 'vg-tool lvchange -ay shared/v'
# Without a quorum nothing is activated or changed, and reports go on.
stop node1 cluster-join KILL
await node2 20 '! cluster-stat'
fails 5 on node2 'vg-tool lvcreate -n w -L 4M shared'
grep -qi quor "$tmp/err" || fail "no word of the quorum: $(cat "$tmp/err")"
on node2 'vg-tool lvs shared' | grep -q ' v ' || fail "lvs does not report without a quorum"
