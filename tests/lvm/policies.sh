#!/bin/sh
# Allocation policies, tags of disks and the other halves of a mirror keep extents off the disks that LVM2 keeps them off.
# shellcheck disable=SC2086 # options are lists of words
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"

for name in a b c d; do new_disk $name 16M; done
set -- $disks
a=$1 b=$2 c=$3 d=$4
ours vgcreate -q $small -s 1m v "$@"
lvm2 pvchange -qq --addtag east "$a" "$c"
lvm2 pvchange -qq --addtag west "$b" "$d"
new() { ours lvcreate -q -an "$@" 2>/dev/null || fail "lvcreate $*: $(cat "$tmp/ours.err")"; }
# on VOLUME: its disks.
on() { field lvs -a -o devices "v/$1" | sed 's/([0-9]*)//g' | xargs -n 1 | uniq | xargs; }
sites='allocation/cling_tag_list = [ "@east", "@west" ]'

echo 'cling, whoever says it: the command, the volume or the group'
new -l 10 -n x v "$a"
refused lvextend --alloc cling -l +8 v/x
refused lvcreate -an -Zn --alloc cling -l 20 -n y v
both lvextend --alloc cling -l +1 v/x
new --alloc cling -l 10 -n y v "$b"
equal "LVM2 reads the policy" "$(lvm2 lvs --noheadings -o lv_allocation_policy v/y | xargs)" cling
refused lvextend -l +8 v/y
refused lvextend -l +1 v/y "$c"
ours lvextend -q --or-less -l +8 v/y
equal "--or-less" "$(field lvs -o seg_size_pe v/y) $(on y)" "15 $b"
lvm2 vgchange -qq --alloc cling v
refused lvextend -l +8 v/x
refused lvcreate -an -Zn -l 20 -n z v
lvm_conf "$sites"
both lvextend -l +8 v/y
equal "with tags" "$(on y)" "$b $d"
refused lvextend -l +8 v/y
lvm_conf ''
both lvextend --alloc normal -l +8 v/x
ours lvremove -q -y v

echo "a group's policy contiguous"
lvm2 vgchange -qq --alloc contiguous v
refused lvcreate -an -Zn -l 20 -n x v
new --alloc normal -l 20 -n x v
both lvextend -l +15 v/x
ours lvremove -q -y v
lvm2 vgchange -qq --alloc normal v

# LVM2 creates mirrors and pools only with device-mapper.
echo 'legs, logs and the metadata of pools'
lvm_conf "$sites"
denied 'disks with the tag east' lvcreate -an -m 1 -l 2 -n m v "$a" "$c"
new -m 1 -l 2 -n m v "$a" "$b"
lvm_conf 'allocation/mirror_logs_require_separate_pvs = 1'
new --type mirror -m 1 -l 2 -n logged v "$a" "$b" "$c"
denied 'its log would be on the disk of a leg' lvextend -l +12 v/logged
ours lvremove -q v/logged
lvm_conf 'allocation { thin_pool_metadata_require_separate_pvs = 1 thin_pool_discards = "ignore" }
activation/error_when_full = 1'
denied 'pool_tmeta' lvcreate -an -T -l 2 v/pool "$a"
new -T -l 2 v/pool "$a" "$c"
equal "data and metadata" "$(on pool_tdata) $(on pool_tmeta)" "$a $c"
mkdir "$LVM_SYSTEM_DIR/profile"
echo 'allocation { thin_pool_discards = "nopassdown" }' >"$LVM_SYSTEM_DIR/profile/old.profile"
lvm2 vgchange -qq --metadataprofile old v
new -T -l 2 v/profiled
equal "pools" "$(lvm2 lvs --noheadings -o discards,lv_when_full v/pool v/profiled | xargs)" 'ignore error nopassdown error'
lvm_conf ''
untouched ours 5 lvremove v/lvol0_pmspare
grep -q 'disables automatic recovery' "$tmp/err" || fail "$(cat "$tmp/err")"
only "$a" "$c" "$d"
denied 'activation_mode = "complete"' lvchange -ay --config 'activation/activation_mode="complete"' v/m
ours lvchange -ay v/m 2>/dev/null
only "$@"
ours lvremove -q -y v

echo "a half of a guest's mirror keeps off the other half's disk"
new -l 14 -n web_mirror0 v "$a"
new -l 2 -n web_mirror1 v "$b"
denied 'is mirrored with v/web_mirror1' lvextend -l +2 v/web_mirror0 "$b"
ours lvextend -q -l +2 v/web_mirror0
equal "the half" "$(on web_mirror0)" "$a $c"
denied 'is mirrored with v/web_mirror0' lvextend -l +29 v/web_mirror1
ours lvextend -q --alloc anywhere -l +29 v/web_mirror1
