#!/bin/sh
# Options, settings, variables and marks with which admins keep LVM2 from a change keep vg-tool from it too.
# shellcheck disable=SC2086 # commands and options are lists of words
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
lvm2_of_debian_12

new_disk a 16M
a=$disk
new_disk b 16M
b=$disk
new_disk free 8M
free=$disk
new_disk blank 8M
blank=$disk
ours vgcreate -q $small -s 1m v "$a" "$b"
ours pvcreate -q $small "$free"
ours lvcreate -q -an -l 2 -n x v "$a" 2>/dev/null
ours vgcfgbackup -q -f "$tmp/file" v
changes="lvremove -y v/x,lvcreate -an -Zn -l 1 -n new v,lvextend -l +1 v/x,lvreduce -l 1 v/x,lvrename v x y"
changes="$changes,lvchange --addtag t v/x,vgchange --addtag t v,vgrename v w,vgextend v $free,vgreduce v $b"
changes="$changes,vgremove -y v,vgcfgrestore -f $tmp/file v,vgck --updatemetadata v,pvcreate $blank,pvremove $free"
echo "$changes" | tr , '\n' >"$tmp/changes"

echo 'test mode prints the results and writes nothing'
while read -r words; do
    untouched ours 0 $words -t
    mv "$tmp/out" "$tmp/mine"
    fails 0 lvm2 $words -t </dev/null
    grep -v 'not zeroed' "$tmp/out" | diff -u - "$tmp/mine" || fail "$words -t"
done <"$tmp/changes"
for words in "vgcreate w $blank $free" "vgextend v $blank" 'vgcfgbackup v' 'vgchange -ay v' 'lvchange -an v/x'; do
    untouched ours 0 $words --test
done
untouched ours 5 lvcreate -t -an -l 99 v
for words in 'lvconvert --merge v/x' 'clone v/x v/y' 'lvchange --gate v/x'; do
    untouched ours 5 $words -t
    grep -q 'cannot do this in test mode' "$tmp/err" || fail "$words: $(cat "$tmp/err")"
done
for value in 1 '"yes"'; do
    for tool in lvm2 ours; do fails 0 $tool lvremove -y --config "global/test=$value" v/x; done
    equal "test=$value" "$(field lvs -o lv_name v)" x
done

echo 'settings that forbid changes'
kept 'Operation prohibited' lvremove -y --config global/locking_type=4 v/x
kept 'Global lock failed' pvcreate --config global/use_lvmlockd=1 "$blank"
# LVM2 2.03.16 documents metadata_read_only, and ignores it.
for setting in global/locking_type=4 global/metadata_read_only=1 'config/abort_on_errors=1 global/tset=1'; do
    lvm_conf "$setting"
    before=$(bytes)
    while read -r words; do
        fails 5 vg-tool $words </dev/null
        grep -q "prohibited while ${setting%%=*}" "$tmp/err" || fail "$setting: $words: $(cat "$tmp/err")"
    done <"$tmp/changes"
    equal "after $setting" "$(bytes)" "$before"
    equal "reports with $setting" "$(field lvs -o lv_name v)" x
    fails 0 ours vgchange -an v
done
lvm_conf ''

echo 'a line that only begins with y is no yes'
for tool in lvm2 ours; do
    echo yellow | fails 5 $tool vgremove v
done
echo Yes | fails 0 ours vgremove -t v

echo 'with LVM_VG_NAME a word is a volume, and not the group of that name'
ours vgcreate -q x "$free"
ours lvcreate -q -an -l 1 -n precious x 2>/dev/null
export LVM_VG_NAME=v
both lvextend -l +1 x
both lvchange --addtag t x
both lvs -o lv_full_name x x/precious
both lvs -o lv_full_name /dev/x
LVM_VG_NAME=/dev/v
both lvremove -y x
LVM_VG_NAME=
for tool in lvm2 ours; do ! $tool lvremove -y x 2>/dev/null || fail "$tool takes an empty LVM_VG_NAME for none"; done
unset LVM_VG_NAME
equal "the group x" "$(field lvs -o lv_full_name)" x/precious

echo 'disks outside the devices file, or outside the folders to scan, are not used'
for one in "$a" "$b --deviceidtype devname"; do
    lvm2 lvmdevices --devicesfile system.devices --adddev $one 2>/dev/null
done
lvm_conf 'devices/use_devicesfile = 1'
kept 'Volume group "x" not found' lvremove -y x/precious
untouched ours 5 pvremove -ff -y "$free"
grep -q 'device is not in devices file' "$tmp/err" || fail "$(cat "$tmp/err")"
untouched ours 5 pvcreate -ff -y "$b"
grep -q 'would no longer match its entry' "$tmp/err" || fail "$(cat "$tmp/err")"
ours lvcreate -q -an -l 1 -n y v "$b" 2>/dev/null
equal "--devices counts before the file" "$(field lvs --devices "$free" -o lv_name)" precious
rm "$LVM_SYSTEM_DIR/devices/system.devices"
equal "without the file" "$(field vgs -o vg_name)" 'v x'
mkdir "$tmp/names"
ln -s "$a" "$b" "$tmp/names"
lvm_conf "devices/scan = [ \"$tmp/names\" ]"
kept 'Volume group "x" not found' lvremove -y x/precious
equal "in the folder" "$(field vgs -o vg_name)" v
lvm_conf ''

echo 'a new group gets the system id that lvm.conf asks for'
mkdir "$tmp/other-etc"
echo 0123456789abcdef0123456789abcdef >"$tmp/other-etc/machine-id"
for source in machine-id appmachineid; do
    [ $source != appmachineid ] || systemd-id128 machine-id >/dev/null 2>&1 || continue
    lvm_conf "global/system_id_source = \"$source\" global/etc = \"$tmp/other-etc\""
    ours vgcreate -q mine "$blank"
    equal "$source" "system ID: $(field vgs -o vg_systemid mine)" "$(lvm2 systemid | xargs)"
    ours vgremove -q mine
done
lvm_conf ''

echo 'marks in the metadata'
lvm2 pvchange -qq -x n "$b"
kept 'nsufficient free space' lvcreate -an -Zn -l 16 v
kept 'allocatable' lvextend -l +1 v/y "$b"
lvm2 vgchange -qq -x n v
kept 'not resizeable' vgreduce v "$a"
ours vgcfgbackup -q -f "$tmp/file" v
sed '0,/"READ", "WRITE"/s//"READ"/' "$tmp/file" >"$tmp/read-only"
ours vgcfgrestore -q -f "$tmp/read-only" v
kept 'is read-only' lvremove -y v/y
ours vgcfgrestore -q -f "$tmp/file" v
# The volume is not activated, so this needs no device-mapper.
fails 5 vg-tool lvcreate -k y -Z y -l 1 v
fails 0 vg-tool lvcreate -k y -l 1 -n skipped v
grep -q 'v/skipped not zeroed' "$tmp/err" || fail "$(cat "$tmp/err")"
