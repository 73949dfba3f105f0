#!/bin/sh
# A disk of an md array that is not running shows the array's physical volume, and is neither listed nor written. LVM2
# does the same, unless a comment says why not.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
requires python3

# superblock.py FILE VERSION: writes md's superblock to a disk of an array, and prints the array's size in bytes.
cat >"$tmp/superblock.py" <<'PY'
import struct, sys

MAGIC = 0xA92B4EFC
path, version = sys.argv[1:]
with open(path, "r+b") as disk:
    size = disk.seek(0, 2)
    if version.startswith("0.90"):
        place = size // 65536 * 65536 - 65536
        order = ">" if version.endswith("big-endian") else "<"
        superblock = struct.pack(order + "9I", MAGIC, 0, 90, 0, 0, 0, 0, 1, place // 1024)
        array = place
    else:
        place = {"1.0": (size // 512 - 16) // 8 * 4096, "1.1": 0, "1.2": 4096}[version]
        superblock = bytearray(256)
        struct.pack_into("<II", superblock, 0, MAGIC, 1)
        struct.pack_into("<Q", superblock, 144, place // 512)
        array = place or size
    disk.seek(place)
    disk.write(superblock)
    print(array)
PY

# member VERSION: makes $disk, a disk of an array with superblocks of that version. The array has the group `mirrored'.
member() {
    rm -f "$tmp/member.img"
    truncate -s 20485K "$tmp/member.img"
    size=$(python3 "$tmp/superblock.py" "$tmp/member.img" "$1")
    array=$(losetup -f --show --sizelimit "$size" "$tmp/member.img")
    disks=$array
    lvm_conf ''
    lvm2 vgcreate -qq mirrored "$array"
    losetup -d "$array"
    disks=
    attach "$tmp/member.img"
}

# refused: neither program writes to $disk, and both say why.
refused() {
    sha256sum "$disk" >"$tmp/sum"
    for command in 'pvcreate -y -ff' 'vgcreate -y new' 'pvremove -y -ff'; do
        for program in vg-tool lvm; do
            # shellcheck disable=SC2086 # words on purpose
            fails 5 $program $command "$disk"
            grep -q "Cannot use $disk: device is an md component" "$tmp/err" || fail "$program $command: $(cat "$tmp/err")"
        done
    done
    sha256sum -c --quiet "$tmp/sum" || fail "a disk of an array was written to"
}

for version in 0.90 1.0; do
    member "$version"
    for checks in auto full; do
        lvm_conf "devices/md_component_checks = \"$checks\""
        equal "$version, $checks: LVM2's groups" "$(lvm2 vgs --noheadings 2>/dev/null)" ''
        equal "$version, $checks: groups" "$(ours vgs --noheadings)" ''
        fails 5 vg-tool lvcreate -an -l 1 -n new mirrored
    done
    refused
    fails 5 vg-tool pvs "$disk"
    # lvm.conf can ask for the group, and then both programs show it.
    for setting in 'md_component_checks = "start"' 'md_component_detection = 0'; do
        lvm_conf "devices/$setting"
        equal "$version, $setting: LVM2's groups" "$(lvm2 vgs --noheadings -o vg_name 2>/dev/null | tr -d ' ')" mirrored
        equal "$version, $setting: groups" "$(ours vgs --noheadings -o vg_name | tr -d ' ')" mirrored
    done
done

# LVM2 does not recognise the superblock of a big-endian host.
member 0.90-big-endian
equal "big-endian: groups" "$(ours vgs --noheadings)" ''
fails 5 vg-tool pvcreate -y -ff "$disk"

# The whole disk is a physical volume now, but still has an old superblock at its end. The group is shown, except with
# `full'.
for version in 0.90 1.0; do
    disks=
    rm -f "$tmp/former.img"
    new_disk former 20485K
    lvm2 vgcreate -qq whole "$disk"
    python3 "$tmp/superblock.py" "$disk" "$version" >/dev/null
    blockdev --flushbufs "$disk"
    equal "leftover $version: LVM2's groups" "$(lvm2 vgs --noheadings -o vg_name | tr -d ' ')" whole
    equal "leftover $version: groups" "$(ours vgs --noheadings -o vg_name | tr -d ' ')" whole
    lvm_conf 'devices/md_component_checks = "full"'
    equal "leftover $version, full: LVM2's groups" "$(lvm2 vgs --noheadings 2>/dev/null)" ''
    equal "leftover $version, full: groups" "$(ours vgs --noheadings)" ''
done

# A superblock at the start of a disk always counts, even if the disk has a group.
for version in 1.1 1.2; do
    disks=
    rm -f "$tmp/start.img"
    new_disk start 20M
    lvm2 vgcreate -qq former "$disk"
    python3 "$tmp/superblock.py" "$disk" "$version" >/dev/null
    blockdev --flushbufs "$disk"
    equal "$version: LVM2's groups" "$(lvm2 vgs --noheadings 2>/dev/null)" ''
    equal "$version: groups" "$(ours vgs --noheadings)" ''
    refused
done
