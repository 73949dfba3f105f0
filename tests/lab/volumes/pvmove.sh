#!/bin/sh
# pvmove of an active volume is killed before each of its ioctls that change a device, and each write of the metadata.
# What is written to the volume afterwards is on the extents that the metadata names, also after the devices are gone.
. "$(dirname -- "$0")/lib.sh"
export LVM_SYSTEM_DIR=/run/quick
mkdir -p "$LVM_SYSTEM_DIR"
echo 'backup { backup = 0 archive = 0 } devices { filter = ["a|vd[bc]|", "r|.*|"] }' >"$LVM_SYSTEM_DIR/lvm.conf"
new_group 1M y
vg-tool vgextend -q v /dev/vdc
vg-tool lvcreate -q -y -n m -L 2M v /dev/vdb
vg-tool lvchange --gate v/m

# on_disk: as `got m', from the place in the metadata.
on_disk() {
    place=$(column m devices)
    extent=${place#*(}
    dd if="${place%(*}" bs=4096 skip=$(((${extent%)} + 1) * 256 + 1)) count=1 iflag=direct status=none | tr -d '\0'
}
# killed CALL
killed() {
    place=$(column m devices)
    put m "before $1"
    killed_at "$1" pvmove "${place%(*}"
}
is_settled() {
    equal "$*: what is left" "$(dmsetup info -c --noheadings -o attr | grep -v '^L--' || :)$(find /run/lock/lvm /run/lvm -name 'U_*' -o -name 'held-*')" ''
}

calls=$(calls_of pvmove /dev/vdb)
for step in $calls; do
    killed "$step"
    # The write waits if the device is suspended.
    put m "after $step" &
    vg-tool lvchange -aey v/m 2>/dev/null
    wait $!
    is_settled "$step"
    equal "$step: on the disk" "$(on_disk)" "after $step"
    vg-tool pvmove -q
    equal "$step: in the end" "$(got m), $(on_disk), $(dmsetup message v-m-path 0 @stats_list)" "after $step, after $step, "
done
for at in $(echo "$calls" | grep write); do
    killed "$at"
    # As after a crash of the host.
    dmsetup remove_all
    rm -rf /dev/v /dev/mapper/v-* /run/lock/lvm/U_* /run/lvm/mapped
    vg-tool lvchange -aey --gate v/m 2>/dev/null
    vg-tool pvmove -q
    equal "crash at $at" "$(got m)" "before $at"
done
echo "killed before $(counts "$calls")"

echo 'the new disk goes before the volume is resumed, and comes back'
killed load:1
vg-tool vgchange --devices "${place%(*}" --poll y v >out 2>&1 || :
equal 'its table' "$(dmsetup table v-m-path | cut -d ' ' -f 3)" error
vg-tool vgchange --poll y v 2>/dev/null
equal 'afterwards' "$(got m)" 'before load:1'
is_settled 'afterwards'

echo 'vg-keeper resumes the volume'
killed load:1
equal 'the device' "$(dmsetup info -c --noheadings -o suspended v-m-path)" Suspended
vg-keeper 2>keeper.log &
put m kept
kill $!
equal 'on the disk' "$(on_disk)" kept
