#!/bin/sh
# pvmove moves every kind of volume while it is written, also when it is asked for on another host, and goes on after a
# kill at any step. The disk that was left is overwritten before the data is checked.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 2 --no-xen --disk 64M --disk 64M
cleanup '[ "$status" = 0 ] || on node1 "tail -n 30 /run/*.log; dmesg | tail -n 30; dmsetup info -c; dmsetup table; vg-tool lvs -a -o +devices"'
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
give_volume_tests node1

example_host=node2 example_edits='s/e0\.1/e0.0/g; s/e2\.1/e1.0/g; s/\bpool\b/vg/g'
all='plain raid origin thin'
on node1 'set -e; vg-tool vgcreate -s 1M vg /dev/vdc /dev/etherd/e0.1
    for lv in plain origin; do vg-tool lvcreate -n $lv -L 8M vg /dev/vdc; done
    vg-tool lvcreate -m 1 -n raid -L 8M vg
    vg-tool lvcreate -T -L 10M --poolmetadatasize 2M vg/pool /dev/vdc; vg-tool lvcreate -T -V 8M -n thin vg/pool'
on node1 "set -e; for lv in $all; do vg-tool lvchange --gate vg/\$lv; mkfs.ext4 -q -b 4096 -O ^has_journal /dev/vg/\$lv; done
    vg-tool lvcreate -s -n snap -L 9M vg/origin /dev/vdc; md5sum </dev/vg/snap >/run/snap.sum
    for lv in $all; do mkdir /run/\$lv; mount /dev/vg/\$lv /run/\$lv; done"
legs() { on node1 'vg-tool lvs -a --noheadings -o lv_name,copy_state vg' | awk '/image/ { print $2 }' | xargs; }
are_current() { [ "$(legs)" = 'current current' ]; }
wait_for 60 are_current

# moves VOLUME COMMAND...: the volume is written all over while the command runs.
moves() {
    echo "$1"
    daemon node1 "$1" "records torture /run/$1/file --blocks 1024 --seed 7 --until /run/$1.end"
    await node1 60 "grep -q operations /run/$1.log"
    lv=$1
    shift
    "$@"
    on node1 "touch /run/$lv.end"
    await node1 60 "grep -qx done /run/$lv.log"
}
on node1 'vg-tool vgextend vg /dev/vdb'
moves plain on node1 'vg-tool pvmove -n plain /dev/vdc /dev/etherd/e0.1'
on node1 'vg-tool lvs -o devices vg/plain' | grep /dev/etherd/e0.1
moves raid on node2 'vg-tool lvconvert --replace /dev/etherd/e0.0 vg/raid'
moves thin on node2 'vg-tool pvmove -n pool /dev/etherd/e0.0 /dev/vdc'
on node1 'vg-tool lvs -a -o devices vg/pool_tdata' | grep /dev/etherd/e0.1
on node1 'vg-tool pvmove /dev/vdb /dev/vdc && vg-tool vgreduce vg /dev/vdb'
moves origin example vg-tool.8 pvmove
are_current || fail "the legs are $(legs)"
on node1 "set -e; for lv in $all; do umount /run/\$lv; done; dd if=/dev/zero of=/dev/vdc bs=1M count=64 oflag=direct status=none
    vg-tool vgchange -an vg"
on node2 "vg-tool vgchange -aey vg; for lv in $all; do mkdir /run/\$lv; mount /dev/vg/\$lv /run/\$lv || exit; done"
for lv in $all; do
    on node2 "records verify /run/$lv/file --blocks 1024 --seed 7 --$(on node1 "grep operations /run/$lv.log | tail -n 1") && umount /run/$lv"
done
equal 'the snapshot' "$(on node2 'md5sum </dev/vg/snap')" "$(on node1 'cat /run/snap.sum')"
equal 'different legs' 1 "$(on node2 'for leg in /dev/mapper/vg-raid_rimage_?; do dd if=$leg bs=4M iflag=direct status=none | md5sum; done' | uniq | wc -l)"
legs_in_sync_are_equal
on node2 'vg-tool vgremove -y vg'

echo 'the only disk with the newest metadata is gone'
stop node2 vg-keeper
stop node1 vg-keeper
on node1 'set -e; vg-tool vgcreate vg /dev/vdb /dev/vdc; vg-tool lvcreate -y -an -n kept -l 1 vg /dev/vdc
    vg-tool lvcreate --devices /dev/vdb -y -an -n lost -l 1 vg
    dd if=/dev/zero of=/dev/vdb bs=1M count=1 oflag=direct status=none'
fails 5 on node2 'vg-tool lvchange -aey vg/kept'
example vg-tool.8 stale
on node2 'vg-tool lvchange -aey vg/kept && vg-tool vgreduce --removemissing vg && vg-tool vgremove -y vg'

echo 'a kill at each step'
on node1 'sh /run/volumes/pvmove.sh'
