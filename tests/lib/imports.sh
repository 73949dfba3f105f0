# Sourced after base.sh and private_mounts by the tests of domu-new --image. They run in $tmp.
# shellcheck shell=sh disable=SC2154 # tmp and top are base.sh's
(: <>/dev/fuse) 2>/dev/null || skip 'needs FUSE'
requires qemu-img grub-fstest genisoimage isoinfo losetup mkfs.ext4 sfdisk jq
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/loop-volumes.sh"
a_loop_volume shop 16M
a_loop_volume shop_seed 4M
a_loop_volume shop_disk2 16M
cd "$tmp" || exit

# a_disk: disk.raw has one partition with the files in the folder files.
a_disk() {
    rm -f disk.raw
    truncate -s 8M disk.raw
    echo 2048, | sfdisk -q disk.raw
    mkfs.ext4 -q -F -d files -E offset=1048576 disk.raw 7M
}
new() { domu_new shop --no-enroll "$@"; }
# imports OPTION...: onto a volume that has old data. Leaves the domain file in shop.cfg.
imports() {
    head -c 16M /dev/urandom >/dev/loops/shop
    fails 0 new "$@"
    mv /etc/xen/shop.cfg .
}
# refused TEXT OPTION...
refused() {
    text=$1
    shift
    fails 2 new "$@"
    grep -qF -- "$text" err || fail "$*: $(cat err)"
    ! grep creating err || fail "$*: refused too late"
    equal 'domain files' "$(ls /etc/xen)" ''
}
has_line() { grep -qxF "$1" shop.cfg || fail "no $1: $(cat shop.cfg)"; }
