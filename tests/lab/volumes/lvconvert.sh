#!/bin/sh
# lvconvert -m of an active volume is killed before each of its ioctls that change a device, and each write to a disk.
# The volume goes on without a further command, and what is written afterwards is on all legs.
. "$(dirname -- "$0")/lib.sh"
export LVM_SYSTEM_DIR=/run/quick
mkdir -p "$LVM_SYSTEM_DIR"
echo 'backup { backup = 0 archive = 0 } devices { filter = ["a|vd[bc]|", "r|.*|"] }' >"$LVM_SYSTEM_DIR/lvm.conf"
new_group 1M y
vg-tool vgextend -q v /dev/vdc
vg-tool lvcreate -q -y -n m -L 2M v /dev/vdb
vg-tool lvchange --gate v/m
vg-keeper 2>keeper.log &
keeper=$!

is_mirrored() { [ "$(column m segtype)" = raid1 ]; }
in_sync() {
    tries=0
    until [ "$(vg-tool lvs -a --noheadings -o copy_state v | grep -c current)" = 2 ]; do
        [ $((tries += 1)) -lt 120 ] || fail "the legs are not resynced: $(cat keeper.log)"
        sleep 0.5
    done
}
# The group's lock keeps out the commands that vg-keeper runs, whose work is unfinished while they do it.
# A command removes the lock's file at its end, so the file that was waited for may no longer be the lock.
unfinished() (
    until exec 9>>/run/lock/lvm/V_v && flock 9 && [ "$(readlink /proc/self/fd/9)" = /run/lock/lvm/V_v ]; do :; done
    attributes=$(dmsetup info -c --noheadings -o attr) && find /run/lock/lvm -name 'U_*' || echo 'the check has failed'
    echo "$attributes" | sed '/^L--/d'
)
# becomes COUNT: the volume gets so many more legs than one, and no former leg is left.
becomes() {
    for left in $(vg-tool lvs --noheadings -o lv_name v | grep _extracted); do vg-tool lvremove -q -y "v/$left"; done
    ! is_mirrored || in_sync
    vg-tool lvconvert -qq -y -m "$1" v/m 2>/dev/null
    if [ "$1" = 0 ]; then vg-tool lvchange --gate v/m; else in_sync; fi
}

for legs in 1 0; do
    becomes $((1 - legs))
    calls=$(calls_of lvconvert -y -m $legs v/m)
    for step in $calls; do
        becomes $((1 - legs))
        put m "before $step"
        killed_at "$step" lvconvert -y -m $legs v/m
        # The write waits if the device is suspended.
        put m "after $step"
        vg-tool lvchange -aey v/m 2>out || fail "-m $legs, $step: $(cat out)"
        equal "-m $legs, $step: what is left" "$(unfinished)" ''
        equal "-m $legs, $step: the data" "$(got m)" "after $step"
        if is_mirrored; then
            in_sync
            for leg in /dev/mapper/v-m_rimage_?; do
                equal "-m $legs, $step: $leg" "$(dd if="$leg" bs=4096 skip=1 count=1 iflag=direct status=none | tr -d '\0')" "after $step"
            done
        fi
    done
    echo "-m $legs: killed before $(counts "$calls")"
done
kill $keeper
