#!/bin/sh
# Layouts, stripes and the properties of groups and volumes: from the same disks, LVM2 and vg-tool print and leave the same.
# shellcheck disable=SC2086 # lists of options
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
lvm2_of_debian_12

new_disk a 33M
a=$disk
new_disk b 33M
b=$disk
new_disk c 33M
c=$disk

state() { $1 pvs --noheadings --units b -o pe_start,pv_size,pv_mda_size,pv_mda_used_count; }
for layout in '--dataalignment 0' '--dataalignment 96 --metadatasize 40k' '--dataalignmentoffset 7s --metadatacopies 2' \
    '--bootloaderareasize 600k --dataalignment 256k' '--config devices/default_data_alignment=2' '--metadatasize 33m' \
    '--setphysicalvolumesize 20m -y' '--metadataignore y -M2' '--labelsector 0' '--labelsector 3'; do
    both pvcreate $layout "$a"
done
kept 'Metadata area size too small' pvcreate --dataalignment 8k --metadatasize 8k "$b"

state() { vg-tool vgcfgbackup -q -f "$tmp/text" v && sed -n '/^v {/,$ { /\bid =\|creation_\|seqno/d; p }' "$tmp/text"; }
ours pvcreate -q $small "$a" "$b" "$c"
ours vgcreate -q -s 1m v "$b" "$c" "$a"
results_only=yes
both lvcreate -an -i 2 -l 3 -n s v
both lvextend -l +1 v/s
both lvreduce -f -l -3 v/s
both lvcreate -an -i 2 -I 8m -l 2 v "$b" "$c"
both lvextend -l +2 v/s
both lvextend -i 1 -l +1 v/s "$a"
both lvcreate -an -i 4 -l 4 v
both lvcreate -an -i 2 -I 3 -l 4 v
both lvcreate -an --type zero -L 1g v
both lvremove v/lvol0
both pvchange --addtag fast "$a"
both lvcreate -an -l 1 -r 64 v @fast
for change in -pr -pr -prw -ky '-r 7' '-r none' '-r none' '--alloc cling' -Cn '--setautoactivation n' '--available y'; do
    both lvchange $change v/s
done
for change in '-l 1' '-l 9' '-p 2' -xn -xn '--resizable y' '--alloc cling' '--alloc cling' '--setautoactivation n' '-s 256k' '-s 1m' -ay; do
    both vgchange $change v
done
denied 'not an exact number' vgchange -s 4m v
ours lvcreate -q -an -i 3 -l 100%FREE -n rest v --alloc normal 2>/dev/null
equal 'three stripes as long as the fullest disk allows' "$(field lvs -o lv_size v/rest)" 87.00m

used() { lvm2 vgs --noheadings -o vg_mda_used_count,vg_mda_copies v | xargs; }
ours vgchange -q --vgmetadatacopies 1 v
equal 'one copy' "$(used)" '1 1'
ours vgchange -q --vgmetadatacopies all v
equal 'all copies' "$(used)" '3 unmanaged'
rm -r "$LVM_SYSTEM_DIR/backup" "$LVM_SYSTEM_DIR/archive"
ours vgchange -q -An --addtag t v
equal 'files after -An' "$(ls "$LVM_SYSTEM_DIR")" lvm.conf
for line in 'vgchange -u v' 'vgchange -s 512k v' "pvchange -u $a" 'vgexport v' 'lvchange -pr v/s' "vgsplit v w $a $b $c" "vgimportclone $a $b $c"; do
    untouched ours 0 $line -t
done

# A local group with a missing disk.
only "$b" "$c"
ours lvremove -q v/rest 2>/dev/null
denied 'while PVs are missing' vgchange -l 20 v
denied 'while PVs are missing' vgremove -f v
ours vgremove -q -ff v 2>/dev/null
equal 'groups' "$(lvm2 vgs)" ''
