#!/bin/sh
# Legs are added to a volume, removed and split off while it is written, also from another host and when the command is
# killed. Each time the bytes of all legs are compared.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 2 --no-xen --disk 64M --disk 64M
show() { on node1 'tail -n 30 /run/vg-keeper.log /run/m.log; dmesg | tail -n 30; dmsetup info -c; dmsetup table; dmsetup status'; }
cleanup '[ "$status" = 0 ] || show'
give_programs node1 node2
a_cluster node1 node2
for node in node1 node2; do
    on "$node" 'modprobe aoe aoe_deadsecs=8 && aoe-interfaces eth1'
    exports "$node"
    daemon "$node" vg-keeper vg-keeper
done
also_exports node1 1 0 /dev/vdb
await node1 30 'aoe-discover && aoe-stat e0.1'
await node2 30 'aoe-discover && aoe-stat e0.0 && aoe-stat e1.0'
on node1 'set -e; vg-tool vgcreate -s 1M vg /dev/vdc /dev/etherd/e0.1 /dev/vdb; vg-tool lvcreate -n m -L 8M vg /dev/vdc
    vg-tool lvchange --gate vg/m; mkfs.ext4 -q -b 4096 -O ^has_journal /dev/vg/m; mkdir /run/m; mount /dev/vg/m /run/m'

legs() { on node1 'vg-tool lvs -a --noheadings -o lv_name,copy_state,devices vg' | awk '/rimage_.]/ { sub(/\(.*/, "", $3); print $2, $3 }' | xargs; }
has_legs() { [ "$(legs)" = "$(printf 'current %s\n' "$@" | xargs)" ]; }
sums() { on node1 'for leg in /dev/mapper/vg-m_rimage_?; do dd if=$leg bs=4M iflag=direct status=none | md5sum; done'; }
column() { on node1 "vg-tool lvs --noheadings -o $1 vg/m" | xargs; }
# written COMMAND DISK...: the volume is written all over while node1 runs the command. Then it has equal legs on these
# disks, or is linear on that one.
written() {
    echo "$1"
    on node1 'rm -f /run/m.end /run/m.log /run/m/file'
    daemon node1 m 'records torture /run/m/file --blocks 1024 --seed 7 --until /run/m.end'
    await node1 60 'grep -q operations /run/m.log'
    on "${host:-node1}" "$1"
    host=
    shift
    if [ $# = 1 ]; then
        equal 'the linear volume' "$(column segtype,devices | cut -d '(' -f 1)" "linear $1"
        equal 'its devices' "$(on node1 'dmsetup table' | awk '{ print $1, $4 }' | sort -u | grep -v ' delay\|path: linear' | xargs)" 'vg-m: multipath'
        on node1 'dmsetup table vg-m' | grep -q queue_if_no_path || fail 'its gate does not queue'
    else
        wait_for 60 has_legs "$@"
    fi
    on node1 'touch /run/m.end'
    await node1 60 'grep -qx done /run/m.log'
    on node1 "umount /run/m && mount -o ro /dev/vg/m /run/m &&
        records verify /run/m/file --blocks 1024 --seed 7 --\$(grep operations /run/m.log | tail -n 1)"
    [ $# = 1 ] || equal 'equal legs' "$(sums | uniq -c | awk '{ print $1 }')" $#
    on node1 'mount -o remount,rw /run/m'
}
fails 5 on node1 'vg-tool lvconvert -m 1 vg/m </dev/null'
on node1 'vg-tool lvconvert -t -y -m 1 vg/m'
equal 'after a question and a test' "$(column segtype)" linear
written 'vg-tool lvconvert -y -m 1 vg/m' /dev/vdc /dev/etherd/e0.1
host=node2 written 'vg-tool lvconvert -y -m +1 vg/m /dev/etherd/e1.0' /dev/vdc /dev/etherd/e0.1 /dev/vdb
written 'vg-tool lvconvert -y -m 1 vg/m /dev/vdc' /dev/etherd/e0.1 /dev/vdb
equal 'the names of the legs' "$(on node1 'ls /dev/mapper' | grep 'rimage_.$' | xargs)" 'vg-m_rimage_0 vg-m_rimage_1'

echo 'it is parked and grows, with its former gate in front'
written 'vg-tool lvchange --park vg/m && sleep 2 && vg-tool lvchange --refresh vg/m' /dev/etherd/e0.1 /dev/vdb
written 'vg-tool lvextend -L +2M vg/m' /dev/etherd/e0.1 /dev/vdb
equal 'its size, and whether that gate queues' "$(on node1 'dmsetup table vg-m' | awk '{ print $2, $3, /queue_if_no_path/ }')" '20480 multipath 0'

echo 'the renumbered legs start again in sync'
on node1 'umount /run/m; dd if=/dev/zero of=/dev/vg/m bs=4k seek=2047 count=1 oflag=direct status=none; vg-tool lvchange -an vg/m
    vg-tool lvchange -aey vg/m && mount /dev/vg/m /run/m'
on node1 'dmsetup status vg-m-real' | grep ' AA .* idle'

host=node2 written 'vg-tool lvchange --maxrecoveryrate 2m vg/m' /dev/etherd/e0.1 /dev/vdb
on node1 'dmsetup table vg-m-real' | grep 'max_recovery_rate 2048'
equal 'the limit' "$(column raid_max_recovery_rate)" 2048
written 'vg-tool lvchange --maxrecoveryrate 0 vg/m && vg-tool lvconvert -y -m 2 vg/m' /dev/etherd/e0.1 /dev/vdb /dev/vdc

echo 'a scrub'
on node1 'echo wrong | dd of=/dev/mapper/vg-m_rimage_1-path bs=4k seek=2047 conv=sync oflag=direct status=none'
is_idle() { [ "$(column raid_sync_action)" = idle ]; }
scrubs() { on node2 "vg-tool lvchange --syncaction $1 vg/m" && wait_for 60 is_idle && column raid_mismatch_count; }
[ "$(scrubs check)" -gt 0 ] || fail 'check has found nothing'
scrubs repair
equal 'mismatches after the repair' "$(scrubs check)" 0

echo 'a leg is split off'
on node1 'echo then >/run/m/note && mount -o remount,ro /run/m'
on node2 'vg-tool lvconvert --splitmirrors 1 -n then vg/m /dev/etherd/e1.0'
on node1 'mount -o remount,rw /run/m && echo now >/run/m/note && sync'
equal 'the split volume' "$(on node2 'vg-tool lvchange -aey vg/then && e2fsck -fn /dev/vg/then >&2 && debugfs -R "cat note" /dev/vg/then')" 'then'
on node2 'vg-tool lvremove -y vg/then'
written 'vg-tool lvconvert -y -m 0 vg/m /dev/etherd/e0.1' /dev/vdc
equal 'extents in use' "$(on node1 'vg-tool vgs --noheadings -o vg_extent_count,vg_free_count' | awk '{ print $1 - $2 }')" 10
equal 'records' "$(on node1 'cluster-stat keys xen/mirrors/; cluster-stat keys lvm/orders/')" ''

# starts_alone DISK...: the volume starts while e0.1 is away. What it gets meanwhile is later in the legs on these disks.
starts_alone() {
    note=$(date +%s)
    on node1 "vg-tool lvchange -aey vg/m && mount /dev/vg/m /run/m && echo $note >/run/m/note && sync"
    exports node2
    written 'aoe-discover' "$@"
    equal 'what it got meanwhile' "$(on node1 'cat /run/m/note')" "$note"
}
returns() { exports node2 && await node1 60 'aoe-discover; vg-tool pvs /dev/etherd/e0.1'; }
converted() { on node1 "umount /run/m && vg-tool lvchange -an vg/m && vg-tool lvconvert -y -m 1 vg/m $1"; }

echo 'an inactive volume is converted, and the disk of its new leg goes before a vg-keeper has filled that'
for keeper in node1 node2; do stop $keeper vg-keeper; done
converted /dev/etherd/e0.1
stop node2 target
daemon node1 vg-keeper vg-keeper
starts_alone /dev/vdc /dev/etherd/e0.1
# Not earlier: node2 reaches both disks, and would fill the leg.
daemon node2 vg-keeper vg-keeper
written 'vg-tool lvconvert -y -m 0 vg/m /dev/vdc' /dev/etherd/e0.1

echo 'its new leg is filled, and then the disk of the first one goes'
converted /dev/vdc
wait_for 120 has_legs /dev/etherd/e0.1 /dev/vdc
stop node2 target
starts_alone /dev/etherd/e0.1 /dev/vdc
written 'vg-tool lvconvert -y -m 0 vg/m /dev/etherd/e0.1' /dev/vdc

echo 'a new volume with three legs lacks one at its first start'
on node1 'vg-tool lvcreate -an -Zn -m 2 -n new -L 2M vg /dev/etherd/e0.1 /dev/vdc /dev/vdb'
stop node2 target
on node1 'vg-tool lvchange -aey vg/new && head -c 2097152 /dev/urandom >/run/new && dd if=/run/new of=/dev/vg/new bs=1M oflag=direct'
echo 'the cluster loses its record, and the first leg returns'
on node1 'vg-tool lvchange -an vg/new'
on node1 'cluster-stat keys xen/mirrors/ --json' | jq -c '{id: 1, op: "delete", key}' |
    on node1 'socat -t 3 - UNIX:/run/cluster/cluster-join.sock,shut-none'
equal 'records' "$(on node1 'cluster-stat keys xen/mirrors/')" ''
returns
on node1 'vg-tool lvchange -aey vg/new'
await node1 90 '[ "$(vg-tool lvs -a -o copy_state vg | grep -c current)" = 3 ]'
on node1 'set -e; for leg in 0 1 2; do dd if=/dev/mapper/vg-new_rimage_$leg bs=2M iflag=direct status=none | cmp - /run/new; done'
on node1 'vg-tool lvremove -y vg/new'

echo 'a volume that has started alone is made linear, and gets a gate'
converted /dev/etherd/e0.1
stop node2 target
on node1 'vg-tool lvchange -aey vg/m && mount /dev/vg/m /run/m'
stop node1 vg-keeper
returns
written 'vg-tool lvconvert -y -m 0 vg/m' /dev/vdc

echo 'without a vg-keeper on the other host'
fails 5 on node2 'vg-tool lvconvert -y -m 1 vg/m'
grep 'Run this command on node1' "$tmp/err"

echo 'a kill at each step'
on node1 'umount /run/m && vg-tool vgremove -y vg'
give_volume_tests node1
on node1 'sh /run/volumes/lvconvert.sh'
