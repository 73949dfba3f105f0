#!/bin/sh
# node-layout prints its plan without writing, and refuses disks that hold anything. tests/lab/layout.sh has it write.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
requires losetup mkfs.ext4 flock
PATH=$top/scripts/sbin:$PATH

# new_disk SIZE: its name is in $disk.
new_disk() {
    file=$(mktemp "$tmp/disk.XXXXXX")
    truncate -s "$1" "$file"
    disk=$(losetup -f --show "$file") || skip 'needs a free loop device'
    cleanup "losetup -d $disk"
}
# refused STATUS TEXT ARGUMENT...
refused() {
    wanted_status=$1 text=$2
    shift 2
    fails "$wanted_status" node-layout "$@"
    grep -qF -- "$text" "$tmp/err" || fail "$*: $(cat "$tmp/err")"
}
sizes() { node-layout "$@" | awk '/ md/ { print $2, $4 }' | xargs; }
new_disk 40G && a=$disk
new_disk 30G && b=$disk
new_disk 30G && c=$disk

equal 'two disks' "$(sizes "$a" "$b")" '1028M 1024M 4100M 4096M 16388M 16384M 8929M 8929M'
equal 'three disks' "$(sizes --root 2G --usr=3g --var 300 "$a" "$b" "$c")" '2052M 2048M 2052M 3072M 204M 300M 26137M 39205M'
equal 'blocks written' "$(du -ck "$tmp"/disk.* | tail -n 1 | cut -f1)" 0

refused 2 usage: "$a"
refused 2 'is named twice' "$a" "$b" "$a"
refused 2 'not a block device' "$a" "$file"
refused 2 'each disk needs 46383M, and one has 30720M' --var 40G "$a" "$b"
refused 2 'not a size' --usr 0 "$a" "$b"
fails 1 flock "$c" node-layout "$a" "$c"
printf x | dd of="$c" bs=1 seek=700000 conv=fsync status=none
refused 1 "$c: holds data of an unknown kind" --write "$a" "$c"
mkfs.ext4 -q "$b" 8M
refused 1 "$b: holds ext4" --write "$a" "$b"
cmp -n 2097152 "$a" /dev/zero

echo 'two runs exclude each other'
fails 1 flock /run/node-layout.lock node-layout --write "$a" "$b"
grep -q 'another node-layout' "$tmp/err" || fail "$(cat "$tmp/err")"
