#!/bin/sh
# Disks that are not what they seem lose nothing: seen twice, shrunk, with other sectors or contents, or back from the past.
# shellcheck disable=SC2086 # commands and options are lists of words
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
requires wipefs mkfs.minix

# put FILE OFFSET BYTES
put() { env printf "$3" | dd of="$1" bs=1 seek="$2" conv=notrunc,fsync status=none; }
# special NAME OPTION...: a disk with these options of losetup; its name is in $disk.
special() {
    image=$tmp/$1.img
    shift
    truncate -s 8M "$image"
    disk=$(losetup -f --show "$@" "$image")
    cleanup "losetup -d $disk"
    only $disks "$disk"
}
for name in a b c d; do new_disk $name 16M; done
set -- $disks
a=$1 b=$2 c=$3 d=$4
# fresh: the four disks, without labels.
fresh() {
    only "$a" "$b" "$c" "$d"
    for one in $disks; do dd if=/dev/zero of="$one" bs=128k count=1 oflag=direct status=none; done
}

echo 'one disk under two names'
ours vgcreate -q $small v "$a"
attach "$tmp/a.img"
twin=$disk
for name in "$a" "$twin"; do kept 'with duplicates' pvcreate -ff -y "$name"; done
kept 'Not using device' pvremove -ff -y "$twin"
# LVM2 wipes the disk under the name that it prefers.
untouched ours 5 pvremove -ff -y "$a"
untouched ours 5 vgcreate -ff -y w "$a"
ours pvremove -q -ff -y --devices "$twin" "$twin" 2>/dev/null

echo 'a disk that has shrunk gets no extents beyond its end'
fresh
ours vgcreate -q $small -s 1m v "$a" "$b"
truncate -s 8M "$tmp/a.img"
losetup -c "$a"
both pvs
both vgck v
both vgs --config metadata/check_pv_device_sizes=0
denied 'smaller than corresponding PV size' lvcreate -an -l 8 v "$a"
ours lvcreate -q -an -l 7 -n x v "$a" 2>/dev/null
ours lvextend -q -l +1 v/x 2>/dev/null
equal "extents" "$(field lvs -o seg_pe_ranges v/x)" "$a:0-6 $b:0-0"
truncate -s 16M "$tmp/a.img"
losetup -c "$a"

echo 'a label that leaves the end of its disk alone'
fresh
lvm2 pvcreate -qq -y $small --setphysicalvolumesize 9m "$a"
both vgcreate v "$a"

echo 'a group keeps its number of copies'
fresh
lvm2 vgcreate -qq $small --vgmetadatacopies 2 v $disks
# with_copies COUNT: the disks that have so many.
with_copies() { lvm2 pvs --noheadings -o pv_name -S "vg_name=v && pv_mda_used_count=$1" | xargs; }
copies() { lvm2 vgs --noheadings -o vg_mda_used_count v | xargs; }
used=$(with_copies 1)
only "${used% *}" "$(with_copies 0)"
save
for tool in lvm2 ours; do
    load
    $tool vgreduce -qq --removemissing v >/dev/null 2>&1
    equal "$tool: after a loss" "$(copies)" 2
done
used=$(with_copies 1)
if command -v strace >/dev/null; then
    ours lvcreate -q -an -l 1 -n x v "${used% *}" 2>/dev/null
    settle() { vg-tool lvcreate -an -l 1 -n next v; }
    killed vgreduce v "${used#* }"
else
    ours vgreduce -q v "${used#* }"
fi
equal "after vgreduce" "$(copies)" 2
fresh
lvm2 vgcreate -qq $small v "$a" "$b"
lvm2 pvchange -qq -y --metadataignore y "$b"
both vgreduce v "$a"
equal "the last copy has left" "$(copies)" 1
lvm_conf 'metadata { pvmetadatacopies = 2 pvmetadatasize = 4096 }'
lvm2 pvcreate -qq "$c"
ours pvcreate -q "$d"
equal "areas as lvm.conf says" "$(field pvs -o pv_mda_count,pe_start "$d")" "$(field pvs -o pv_mda_count,pe_start "$c")"

echo 'a removed group stays removed'
# outdate: the disk b is away while it leaves the group v.
outdate() {
    fresh
    ours vgcreate -q $small v "$a" "$b"
    ours lvcreate -q -an -l 1 -n x v "$a" 2>/dev/null
    only "$a"
    ours vgreduce -q --removemissing v 2>/dev/null
}
outdate
only "$a" "$b"
results_only=1
both vgremove -y v
results_only=
equal "the outdated disk was there" "$(field vgs)" ''
outdate
ours vgcfgbackup -q -f "$tmp/file" v
ours vgremove -q -y v
only "$a" "$b"
denied "$a has left VG v" lvcreate -an -l 1 v
equal "the free disk" "$(field pvs -o vg_name "$a")" ''
save
ours vgcfgrestore -q -f "$tmp/file" v
equal "restored on purpose" "$(field pvs -o pv_name,vg_name)" "$a v $b"
load
# The free disk joins another group, which keeps no metadata on it.
only "$a" "$c"
lvm2 vgcreate -qq $small w "$c" "$a"
lvm2 pvchange -qq -y --metadataignore y "$a"
only "$a" "$b" "$c"
untouched ours 5 lvcreate -an -l 1 v "$a"
grep -q "VG w lists $a too" "$tmp/err" || fail "$(cat "$tmp/err")"
ours pvremove -q -ff -y "$b" 2>/dev/null
ours lvcreate -q -an -l 1 w "$a" 2>/dev/null

echo 'a disk stays in its group when it gets an image of itself from before it joined again'
for tool in lvm2 ours; do
    fresh
    $tool vgcreate -q $small v "$a" "$b"
    $tool vgreduce -q v "$a"
    dd if="$a" of="$tmp/free" bs=128k count=1 iflag=direct status=none
    $tool vgextend -q v "$a"
    dd if="$tmp/free" of="$a" bs=128k oflag=direct status=none
    equal 'its group for LVM2' "$(lvm2 pvs --noheadings -o vg_name "$a" 2>/dev/null | xargs)" v
    equal 'its group' "$(field pvs -o vg_name "$a")" v
    ours vgck v
    ours lvcreate -q -an -l 1 -n x v "$a" 2>/dev/null
    equal 'what LVM2 says after a change' "$(lvm2 vgck v 2>&1)" ''
done
# A disk that has left later is not taken back, although its first text is older than the group's.
ours lvremove -q -y v/x
dd if="$b" of="$tmp/old" bs=128k count=1 iflag=direct status=none
ours vgreduce -q v "$a"
dd if="$tmp/old" of="$b" bs=128k oflag=direct status=none
denied "$a has left VG v" lvcreate -an -l 1 v

echo 'sectors of different sizes'
fresh
special large --sector-size 4096
kept 'inconsistent logical block sizes (512 and 4096)' vgcreate v "$a" "$disk"
untouched ours 5 vgcreate -s 1k v "$disk"
grep -q 'is less than logical block size' "$tmp/err" || fail "$(cat "$tmp/err")"
ours vgcreate -q --config devices/allow_mixed_block_sizes=1 v "$a" "$disk"

echo 'what other programs have on a disk'
fresh
put "$a" 0 '\0\0\0\0\0\001\026\160'
put "$a" 272 '\0\004\001\003'
put "$b" 0 'HM\001\0'
for one in "$a" "$b"; do kept 'device has a signature' pvcreate -ff -y "$one"; done
untouched ours 5 vgcreate -y v "$a"
special parted --partscan
put "$disk" 446 '\0\0\0\0\203\0\0\0\0\010\0\0\0\020\0\0'
put "$disk" 510 '\125\252'
kept 'device is partitioned' pvcreate -y "$disk"
mkfs.minix "$c" >/dev/null
put "$d" 0 'bluestore block device'
kept 'minix signature detected' pvcreate "$c"
kept 'ceph_bluestore signature detected' pvcreate "$d"
ours pvcreate -q -y -Z n "$c"
equal "after -y" "$(wipefs --noheadings --output TYPE "$c")" LVM2_member
