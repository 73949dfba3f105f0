#!/bin/sh
# Commands that change a group print what LVM2's print, and leave the same group.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
lvm2_of_debian_12

new_disk a 64M
a=$disk
new_disk b 64M
b=$disk
new_disk c 64M
c=$disk
# shellcheck disable=SC2086 # options
ours vgcreate -q $small -p 3 v "$a"
ours lvcreate -q -an -l 2 -n x v 2>/dev/null

# Disks come and go.
refused vgreduce v "$a"
refused vgreduce v "$b"
refused vgextend v "$a"
denied 'already in volume group' vgextend -ff -y v "$a"
# shellcheck disable=SC2086 # options
both vgextend $small v "$b" "$c"
both vgreduce v "$c" "$a"
both vgreduce -a v
both vgextend v "$b" "$c"
both vgreduce --removemissing v
refused vgextend --restoremissing v "$b"
new_disk full 64M
ours pvcreate -q "$disk"
refused vgextend v "$disk"
truncate -s 64M "$tmp/4k.img"
disk=$(losetup -f --show --sector-size 4096 "$tmp/4k.img")
cleanup "losetup -d $disk"
only "$a" "$b" "$c" "$disk"
denied 'inconsistent logical block sizes (512 and 4096)' vgextend v "$disk"

# Tags.
both vgchange --addtag b --addtag @a --addtag c --deltag c
both vgchange --deltag b --deltag none v
both lvchange --addtag z --addtag a --addtag c --deltag c v/x v/none
refused vgchange --deltag 'a b' v
refused vgchange --addtag a -an v
denied 'is already not clustered' vgchange -cn v

# A disk with a volume is away while LVM2 changes the group, comes back, and is then gone for good.
ours lvcreate -q -an -l 2 -n y v "$b" 2>/dev/null
only "$a" "$c"
denied 'There are still partial LVs in VG v' vgreduce --removemissing v
lvm2 vgchange -qq --addtag away v 2>/dev/null
only "$a" "$b" "$c"
denied "vgextend --restoremissing v $b" vgreduce --removemissing --force v
# Another disk is gone meanwhile. It can leave, and the first one keeps its volume.
save
only "$a" "$b"
ours vgreduce -q --removemissing --force v 2>/dev/null
ours vgextend -q --restoremissing v "$b" 2>/dev/null
equal "volumes" "$(ours lvs --noheadings -o lv_name v | xargs)" 'x y'
only "$a" "$b" "$c"
load
results_only=1
both vgextend --restoremissing v "$b"
new_disk spare 16M
only "$a" "$c" "$disk"
both vgextend v "$disk"
both vgreduce --removemissing --force v
results_only=

# A disk returns with a group that is gone, and whose other disk belongs to a new group now.
disks=
for name in d e f; do new_disk $name 16M; done
# shellcheck disable=SC2086 # a list
set -- $disks
# shellcheck disable=SC2086 # options
ours vgcreate -q $small former "$@"
ours lvcreate -q -an -l 1 -n x former "$2" 2>/dev/null
only "$1" "$3"
lvm2 vgchange -qq --addtag away former 2>/dev/null
only "$3"
ours vgreduce -q --removemissing --force former 2>/dev/null
ours vgremove -q former
ours vgcreate -q present "$3"
only "$@"
denied 'physical volume .* not found' vgextend --restoremissing former "$2"
# The missing disk itself cannot be added a second time.
ours vgremove -q present 2>/dev/null
fails 5 ours vgextend former "$3"
