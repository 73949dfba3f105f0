#!/bin/sh
# What LVM2 does not remove or activate, vg-tool does not: volumes under pvmove, parts of others, and what lvm.conf
# leaves to another host. LVM2's words and exit status.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"

# restore FILE GROUP: new disks with the group that a backup file of LVM2 describes.
restore() {
    disks=
    ids=$(sed '/logical_volumes {/,$d; /physical_volumes {/,$!d' "$1" | sed -n 's/.*id = "\(.*\)"/\1/p')
    for id in $ids; do
        new_disk "$2-$id" 128M
        lvm2 pvcreate -qq --uuid "$id" --restorefile "$1" "$disk" 2>/dev/null
    done
    lvm2 vgcfgrestore -qq --force -f "$1" "$2" 2>/dev/null
}

# same GROUP COMMAND...: both refuse in the same words, and the group stays as it is.
same() {
    group=$1
    shift
    before=$(seqno "$group")
    theirs=0 mine=0
    lvm2 "$@" >"$tmp/theirs" 2>&1 </dev/null || theirs=$?
    ours "$@" >"$tmp/mine" 2>&1 </dev/null || mine=$?
    [ "$theirs" != 0 ] || fail "LVM2 accepts: $*"
    equal "exit status of $*" "$mine" "$theirs"
    diff -u "$tmp/theirs" "$tmp/mine" || fail "$*"
    equal "changes by $*" "$(seqno "$group")" "$before"
}

restore "$top/tests/golden/lvm/pvmove.vgcfgbackup" v
lvm2 lvcreate -qq -an -Zn -Wn -l 1 -n idle v 2>/dev/null
same v lvremove -y v/p
same v lvremove -y -ff v/p
same v lvremove -y v/pvmove0
same v lvchange -ay v/pvmove0
same v vgremove -y v
same v vgremove -y -ff v
ours lvremove -q v/idle || fail "a volume beside one that is moved"

restore "$top/tests/golden/lvm/merging.vgcfgbackup" v
same v lvchange -ay v/s
equal "a snapshot that is merged" "$(ours lvs --noheadings -o lv_name v | tr -d ' ')" o

fixture 15-two-pv-all
for part in mir_mimage_0 mir_mlog r1_rimage_0 r1_rmeta_1 pool_tdata pool_tmeta; do
    same fx2 lvremove -y "fx2/$part"
    # LVM2 asks whether to activate it read-only.
    fails 5 vg-tool lvchange -ay "fx2/$part" </dev/null
    grep -q "Operation not permitted on hidden LV fx2/$part." "$tmp/err" || fail "$(cat "$tmp/err")"
done
for part in pool_tdata pool_tmeta; do
    same fx2 lvchange -ay "fx2/$part"
    for how in -ay -an; do
        theirs=$(lvm2 lvchange -y $how "fx2/$part")
        equal "lvchange $how of $part" "$(ours lvchange -y $how "fx2/$part" || echo failed)" "$theirs"
    done
done

# Two hosts see one group. Each has its own volumes in lvm.conf, in any of its files. It is no error that a
# host does not activate a volume of the other one.
disks=
new_disk shared 32M
ours vgcreate -q ha "$disk"
ours lvcreate -q -an -l 1 -n here --addtag mine ha 2>/dev/null
ours lvcreate -q -an -l 1 -n there ha 2>/dev/null
left() {
    fails 0 vg-tool lvchange -v "$@" ha/there
    grep -q 'Not activating ha/there since it does not pass activation filter.' "$tmp/err" || fail "$*: $(cat "$tmp/err")"
    fails 0 lvm lvchange --driverloaded n "$@" ha/there
    [ ! -e /dev/ha/there ] || fail "another host's volume is active"
}
left -ay --config 'activation/volume_list=["@mine","ha/here","other"]'
lvm_conf 'tags { mine { } }'
left -aey
lvm_conf ''
echo 'activation { volume_list = [ "@mine" ] }' >"$LVM_SYSTEM_DIR/lvmlocal.conf"
left -asy
rm "$LVM_SYSTEM_DIR/lvmlocal.conf"
if [ ! -e /sys/class/misc/device-mapper ]; then
    # If nothing else forbids it, only device-mapper is missing.
    fails 5 vg-tool lvchange -ay --config 'activation/volume_list=["ha"]' ha/there
    fails 0 vg-tool lvchange -aay --config 'activation/auto_activation_volume_list=[]' ha/there
fi
