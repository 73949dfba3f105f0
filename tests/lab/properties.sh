#!/bin/sh
# What tests/lvm/properties.sh and regroup.sh cannot see without device-mapper: the devices, and the bytes on them.
# shellcheck disable=SC2016 # commands for the host
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 1 --no-xen --disk 32M --disk 32M --disk 32M
give_programs node1
there() { on node1 "set -e; $*"; }

echo 'a striped volume grows in use, gets other extents and another group, and LVM2 reads the same bytes'
there 'vg-tool vgcreate -s 1m v /dev/vdb /dev/vdc /dev/vdd; head -c 8388608 /dev/urandom >/run/data
    vg-tool lvcreate -i 2 -L 4m -r 1024 -n s v /dev/vdb /dev/vdc; vg-tool lvcreate -l 1 -n between v /dev/vdb
    exec 3</dev/v/s; dd if=/run/data of=/dev/v/s bs=1M count=4 oflag=direct; vg-tool vgchange -s 256k v; vg-tool lvextend -L 8m v/s
    dd if=/run/data of=/dev/v/s bs=1M skip=4 seek=4 oflag=direct; vg-tool vgchange --refresh v'
equal 'read-ahead' "$(there 'blockdev --getra /dev/v/s; vg-tool lvchange -q -r 64 v/s; blockdev --getra /dev/v/s' | xargs)" '1024 64'
equal 'read-only' "$(there 'for mode in r rw; do vg-tool lvchange -q -p $mode v/s; blockdev --getro /dev/v/s; done' | xargs)" '1 0'
for line in 'vgsplit -n s v w' 'vgchange -u v' 'vgexport v' 'vgimportclone /dev/vdb /dev/vdc /dev/vdd'; do
    fails 5 there "vg-tool $line"
    grep -q active "$tmp/err" || fail "$line: $(cat "$tmp/err")"
done
there 'vg-tool vgchange -an v; vg-tool vgsplit -n s v w; lvm lvchange -ay w/s; cmp /run/data /dev/w/s; lvm lvchange -an w/s'

echo 'a group is activated with its last disk, and its names come back'
there 'vg-tool pvscan --cache -aay /dev/vdb; test ! -e /dev/w/s; vg-tool pvscan --cache -aay /dev/vdc
    rm -r /dev/w /dev/mapper/w-s; vg-tool vgmknodes; cmp /run/data /dev/w/s; vg-tool vgremove -f w'

echo 'a copy of a disk is imported while the original is active'
there 'vg-tool lvcreate -L 8m -n one v; dd if=/run/data of=/dev/v/one bs=1M oflag=direct; dd if=/dev/vdd of=/dev/vdb bs=1M iflag=direct oflag=direct
    vg-tool vgchange -an v; test ! -e /dev/v/one; vg-tool vgchange -ay --devices /dev/vdd v
    vg-tool vgimportclone /dev/vdb; vg-tool vgchange -ay v1; cmp /run/data /dev/v1/one'

echo 'a striped pool, and a volume without extents'
there 'vg-tool vgextend v /dev/vdc; vg-tool lvcreate -T -i 2 -L 4m -V 8m -n thin v/pool; vg-tool lvextend -L 10m v/pool
    dd if=/run/data of=/dev/v/thin bs=1M oflag=direct; vg-tool lvchange -pr v/thin; cmp /run/data /dev/v/thin
    vg-tool lvcreate --type error -L 1g -n broken v'
equal 'targets' "$(there 'dmsetup table v-pool_tdata; dmsetup table v-broken' | cut -d ' ' -f 3 | uniq | xargs)" 'striped error'
