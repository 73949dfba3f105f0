#!/bin/sh
# Commands that resize and rename print what LVM2's print, and choose the same extents.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
lvm2_of_debian_12

new_disk a 64M
a=$disk
new_disk b 64M
b=$disk
# shellcheck disable=SC2086 # options
ours vgcreate -q $small v "$a" "$b"
ours lvcreate -q -an -l 4 -n x v "$b:4-" 2>/dev/null
ours lvcreate -q -an -l 1 -C y -n fixed v "$a:14" 2>/dev/null

both lvextend -L +5m v/x
both lvextend -l +12 /dev/v/x
both lvreduce -L -5m v/x
both lvreduce -l -30%LV v/x
both lvresize -L 5m v/x "$a"
both lvresize -l +50%PVS v/x "$a"
both lvextend v/x "$b:0-2"
both lvextend -l +33%FREE v/x "$b"
both lvextend -l 100%VG v/x
both lvreduce -l 10%VG v/x
both lvextend -l +100%FREE v/x
refused lvextend -l +100%FREE v/x
ours lvreduce -q -l 4 v/x
for options in '-L 15m' '-L 8m' '-l +0' '-L -4m' '-l +99' '-l +900%LV' '-L x' '-l 1 -L 4' '-r -l +1'; do
    # shellcheck disable=SC2086 # options
    refused lvextend $options v/x
done
refused lvextend -l +1 v/fixed
refused lvextend -l +1 v/none
refused lvextend -l +1 v
refused lvreduce -l -4 v/x
refused lvreduce -l 5 v/x
refused lvreduce -l +1 v/x

# The white paper leaves out the -L, which today's LVM2 needs.
ours lvextend -q +8M /dev/v/x
equal "lvextend +8M" "$(lvm2 lvs --noheadings -o lv_size v/x | xargs)" 24.00m
lvm2 lvcreate -qq -an -Zn -l 2 -i 2 -n striped v 2>/dev/null
both lvextend -l +2 v/striped

# While another command resizes the file system, no domain can start on the volume.
lock="$tmp/lock/R_$(ours lvs --noheadings -o vg_uuid,lv_uuid v/x | tr -d ' -')"
for words in 'lvchange -aey' 'lvchange --gate' 'lvchange -an' 'lvextend -r -l +1'; do
    # shellcheck disable=SC2086 # words on purpose
    fails 5 flock "$lock" vg-tool $words --driverloaded n v/x
    grep -q 'is resizing the file system on v/x' "$tmp/err" || fail "$words: $(cat "$tmp/err")"
done
# The file that a killed command leaves does not count.
ours lvchange -aey v/x

# Other names.
both lvrename v x y
both lvrename /dev/v/y v/x
for names in 'v x x' 'v x fixed' 'v none y' 'v/x w/y' 'v w/x y' 'x y' 'v x snapshot' 'v x a:b'; do
    # shellcheck disable=SC2086 # arguments
    refused lvrename $names
done
both vgrename /dev/v u
equal "backups" "$(ls "$LVM_SYSTEM_DIR/backup")" u
for names in 'u u' 'none w' 'u a:b' 'u null'; do
    # shellcheck disable=SC2086 # arguments
    refused vgrename $names
done

# A disk brings a second group of the same name.
new_disk c 16M
# shellcheck disable=SC2086 # options
ours vgcreate -q --devices "$disk" $small u "$disk"
id=$(ours vgs --devices "$disk" --noheadings -o vg_uuid | xargs)
denied 'Multiple VGs found' vgrename u w
results_only=1
save
ours vgcfgbackup -q --devices "$a,$b" u
ours vgrename -q "$id" w 2>/dev/null
equal "the other group's backup stays" "$(cd "$LVM_SYSTEM_DIR/backup" && echo *)" 'u w'
load
both vgrename "$id" w
refused vgrename u w
