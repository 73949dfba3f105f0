#!/bin/sh
# The scan and display commands print byte for byte what LVM2's print about the same disks.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
lvm2_of_debian_12

# same COMMAND...: both print the same results and end with the same exit status.
same() {
    theirs=0 mine=0
    lvm2 "$@" >"$tmp/theirs" 2>/dev/null || theirs=$?
    ours "$@" >"$tmp/mine" 2>/dev/null || mine=$?
    diff -u "$tmp/theirs" "$tmp/mine" || fail "$*"
    equal "exit status of $*" "$mine" "$theirs"
}

same pvscan
# A full disk, a disk without unused space at its end, and a disk in no group.
new_disk a 18M
a=$disk
new_disk b 2001M
b=$disk
new_disk c 33M
ours vgcreate -q a-group-with-a-long-name "$a" "$b"
ours pvcreate -q "$disk"
lvm2 lvcreate -qq -an -Zn -l 2 -i 2 -r 128 -n striped a-group-with-a-long-name
ours lvcreate -q -an -l 1 -p r -C y -n fixed a-group-with-a-long-name "$b:5" 2>/dev/null
ours lvcreate -q -an -l 4 -n two a-group-with-a-long-name "$a" "$b:1-1" 2>/dev/null
for line in 'pvscan -u' 'pvscan -sn' 'pvdisplay -m' 'pvdisplay -c' 'pvdisplay -s' "pvdisplay --units s $b $disk" \
    'pvdisplay -C' 'vgdisplay -v' 'vgdisplay -c' 'vgdisplay -s --units b' 'vgdisplay --units K' 'vgdisplay -A' \
    'vgdisplay -C --noheadings' 'lvdisplay -m' 'lvdisplay -c' 'lvdisplay -C -o +devices' \
    'lvdisplay a-group-with-a-long-name/none' 'pvdisplay -cm' 'lvdisplay -o name' 'vgscan v'; do
    # shellcheck disable=SC2086 # a command line
    same $line
done

for name in 07-missing-pv 08-exported; do
    fixture "$name"
    for line in pvscan vgscan lvscan pvdisplay 'pvdisplay -c' 'vgdisplay -v' 'vgdisplay -c'; do
        # shellcheck disable=SC2086 # a command line
        same $line
    done
done
fixture 15-two-pv-all
same lvscan -a
same lvdisplay -c
same pvdisplay -m

# LVM2 does not show clustered groups any more.
fixture 08-clustered
ours vgdisplay | grep -qx '  Clustered             yes' || fail "vgdisplay of a clustered group"
