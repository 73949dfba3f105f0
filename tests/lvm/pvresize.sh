#!/bin/sh
# pvresize, pvchange and pvcreate --restorefile: the ways out of a disk that grew, a full metadata area and a lost label.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
lvm2_of_debian_12
requires strace

state() { $1 pvs --noheadings --units s -o pv_name,pv_attr,pv_tags,pv_size,pv_pe_count,pe_start,pv_mda_count,pv_mda_used_count 2>/dev/null; }
grow() { truncate -s "$2" "$tmp/$1.img" && losetup -c "$3"; }
new_disk a 32M && a=$disk
new_disk b 32M && b=$disk
# shellcheck disable=SC2086 # options
ours vgcreate -q -s 1M $small v "$a" "$b"
ours lvcreate -q -an -l 20 -n db v "$a" 2>/dev/null

echo 'pvresize'
grow a 64M "$a"
both pvresize "$a"
equal 'the extents' "$(field pvs -o pv_pe_count "$a")" 63
results_only=1 both pvresize -y --setphysicalvolumesize 24m "$a"
denied 'cannot resize to 9 extents' pvresize --setphysicalvolumesize 10m "$a"
denied 'has only 64.00 MiB' pvresize --setphysicalvolumesize 1g "$a"
settle() { vg-tool pvresize "$a" && [ "$(lvm2 pvs --noheadings -o pv_pe_count "$a" | xargs)" = 63 ]; }
killed pvresize "$a"

echo 'a metadata area at the end moves with it'
new_disk c 32M && c=$disk
ours vgcreate -q -s 1M --metadatacopies 2 w "$c"
for size in 64 16; do
    grow c 64M "$c"
    ours pvresize -q --setphysicalvolumesize ${size}m "$c"
    equal "at $size MiB" "$(lvm2 pvs --noheadings -o pv_pe_count,pv_mda_used_count "$c" 2>&1 | xargs)" "$((size - 2)) 2"
    equal 'copies of the metadata' "$(for area in 1 2; do
        lvm pvck --dump metadata --settings mda_num=$area "$c" | grep -c "pe_count = $((size - 2))\$"
    done | xargs)" '1 1'
done
ours vgremove -q w
only "$a" "$b"

echo 'pvchange'
both pvchange -x n "$a" "$b"
both pvchange -x n "$a"
both pvchange -x y "$b"
both pvchange --addtag each --all
both pvchange --addtag east --addtag old "$a"
both pvchange --deltag old "$a"
results_only=1 both pvchange -y --metadataignore y "$a"
denied 'Cannot disable all metadata areas' pvchange --metadataignore y "$b"
ours pvchange -q --metadataignore n "$a"
equal 'areas in use' "$(lvm2 vgs --noheadings -o vg_mda_used_count v 2>&1 | xargs)" 2

echo 'a full metadata area is left for a larger one'
ours vgremove -q -y v
ours pvcreate -q -y --metadatasize 32k --dataalignment 4k "$a"
ours vgcreate -q -s 64k v "$a" "$b"
tags=$(seq -f '--addtag %0100g' 200)
# shellcheck disable=SC2086 # options
{
    denied 'exceeds maximum metadata size' vgchange $tags v
    ours pvchange -q --metadataignore y "$a"
    ours vgchange -q $tags v
}
lvm2 vgck v

echo 'a lost label, with the layout of an old LVM2'
ours vgremove -q v
only "$a"
lvm2 pvcreate -qq -y --metadatasize 188k --dataalignment 64k "$a"
lvm2 vgcreate -qq v "$a"
ours lvcreate -q -an -l 2 -n db v 2>/dev/null
id=$(field pvs -o pv_uuid "$a") data=$(state lvm2) file=$LVM_SYSTEM_DIR/backup/v
echo data | dd of="$a" bs=64k seek=3 conv=sync oflag=direct status=none
dd if=/dev/zero of="$a" bs=4k count=2 oflag=direct status=none
denied "Can't find uuid" pvcreate --uuid "$(echo "$id" | tr a-zA-Z b-zaB-ZA)" --restorefile "$file" "$a"
only "$a" "$b"
denied 'too small for the extents' pvcreate -y --uuid "$id" --restorefile "$file" "$b"
only "$a"
ours pvcreate -q --uuid "$id" --restorefile "$file" "$a"
ours vgcfgrestore -q v 2>/dev/null
equal 'the disk' "$(state lvm2)" "$data"
equal 'its first extent' "$(dd if="$a" bs=64k skip=3 count=1 iflag=direct status=none | head -n 1)" data
