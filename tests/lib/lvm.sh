# Sourced by tests/lvm/*.sh: disks of this test's own, and LVM2 and vg-tool confined to them.
# shellcheck shell=sh disable=SC2154,SC2119,SC2120 # top and tmp are base.sh's; tests give lvm_conf its arguments

requires_root
requires lvm losetup
[ -x "$BIN/vg-tool" ] || skip "needs $BIN/vg-tool"

export LVM_SYSTEM_DIR="$tmp/etc" LVM_SUPPRESS_FD_WARNINGS=1 CLUSTER_CONF="$tmp/no-cluster.conf"
mkdir -p "$LVM_SYSTEM_DIR" "$tmp/lock"
disks=

# lvm_conf [TEXT]: an lvm.conf that lets both programs see this test's disks and nothing else.
lvm_conf() {
    {
        printf 'devices { filter = [ '
        for disk in $disks; do printf '"a|^%s$|", ' "$disk"; done
        printf '"r|.*|" ] hints = "none" }\n'
        printf 'global { locking_dir = "%s/lock" }\n%s\n' "$tmp" "${1:-}"
    } >"$LVM_SYSTEM_DIR/lvm.conf"
}
lvm_conf

# attach FILE: a loop device on it; its name is in $disk.
attach() {
    disk=$(losetup -f --show "$1") || skip "needs a free loop device"
    cleanup "losetup -d $disk"
    disks="$disks $disk"
    lvm_conf
}

# new_disk NAME SIZE: an empty disk; its name is in $disk.
new_disk() {
    truncate -s "$2" "$tmp/$1.img"
    attach "$tmp/$1.img"
}

# fixture NAME: unpacks it to $tmp/NAME and attaches its disks in their order.
fixture() {
    requires xz
    tar -C "$tmp" -S -xJf "$top/tests/golden/lvm/fixtures/$1.tar.xz"
    disks=
    for image in "$tmp/$1"/pv?.img; do attach "$image"; done
}

# lvm2 COMMAND...: Debian's, without device-mapper, which this test does not need.
lvm2() {
    command=$1
    shift
    status=0
    lvm "$command" --driverloaded n "$@" 2>"$tmp/lvm2.err" || status=$?
    grep -v -e '/dev/mapper/control' -e 'device-mapper driver' -e 'Activation disabled' -e 'device-mapper is avail' \
        -e 'Incompatible libdevmapper' "$tmp/lvm2.err" >&2 || :
    return "$status"
}

# lvm2_of_debian_12: vg-tool has that version's words, so tests that compare words use it on a later Debian too. The other
# tests use this machine's LVM2.
lvm2_of_debian_12() {
    PATH=${XDG_CACHE_HOME:-$HOME/.cache}/fivenines/lvm2:$PATH
    lvm version 2>/dev/null | grep -q 'LVM version: *2.03.16' || skip 'needs LVM2 2.03.16: run scripts/install-deps'
}

# ours COMMAND...: vg-tool under the same conditions.
ours() {
    command=$1
    shift
    status=0
    vg-tool "$command" --driverloaded n "$@" 2>"$tmp/ours.err" || status=$?
    grep -v 'Activation disabled' "$tmp/ours.err" >&2 || :
    return "$status"
}

# seqno GROUP: as LVM2 sees it.
seqno() { lvm2 vgs --noheadings -o vg_seqno "$1" | tr -d ' '; }
