#!/bin/sh
# Groups that must not be changed are not: missing disks, copies of disks, two histories, another
# host's, metadata from the future. LVM2's words where it has them.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"

# refuses WORDS GROUP: neither lvcreate nor lvremove does anything, and says why.
refuses() {
    for disk in $disks; do sha256sum "$disk"; done >"$tmp/sums"
    fails 5 vg-tool lvcreate -an -l 1 -n new "$2"
    grep -q -- "$1" "$tmp/err" || fail "$2: $(cat "$tmp/err")"
    fails 5 vg-tool lvremove -y "$2"
    grep -q -- "$1" "$tmp/err" || fail "$2: $(cat "$tmp/err")"
    sha256sum -c --quiet "$tmp/sums" || fail "$2 was changed"
}

fixture 07-missing-pv
fails 5 vg-tool lvcreate -an -l 1 -n new fx7
grep -q 'Cannot change VG fx7 while PVs are missing.' "$tmp/err" || fail "$(cat "$tmp/err")"
fixture 08-exported
refuses 'Volume group fx8 is exported' fx8
fixture 08-foreign-systemid
refuses 'Cannot access VG fx8 with system ID otherhost with unknown local system ID.' fx8
lvm_conf 'global/system_id_source = "lvmlocal" local/system_id = "otherhost"'
ours lvcreate -q -an -l 1 -n new fx8 2>/dev/null || fail "a group with our own system id"
fixture 08-dlm
refuses 'Cannot access VG fx8 with lock type dlm that requires lvmlockd.' fx8
fixture 09-duplicate-pv
refuses 'Cannot update volume group fx9 with duplicate PV devices.' fx9
fixture 12-unknown-compat-flag-and-key
refuses 'this version of vg-tool would lose these parts of its metadata: .*newkey' fx12
fixture 08-clustered
refuses 'Cannot access clustered VG fx8: .*cluster-join' fx8

# A slash too many or too few: LVM2's words, and nothing is removed.
disks=
new_disk n 32M
ours vgcreate -q pool "$disk"
ours lvcreate -q -an -l 1 -n web pool 2>/dev/null
for words in 'lvremove -y pool/' 'lvremove -y /dev/pool/' 'lvs pool/' 'vgremove -y pool/web' 'vgremove -y pool/' 'vgchange -an pool/web' \
    'vgs pool/web' 'lvcreate -an -l 1 -n more pool/'; do
    for program in lvm2 ours; do
        code=0
        # shellcheck disable=SC2086 # words on purpose
        $program $words >"$tmp/out" 2>"$tmp/err" || code=$?
        grep -v 'WARNING: \(Running\|Failed to connect\)' "$tmp/err" | cat "$tmp/out" - >"$tmp/said.$program"
        echo "exit status $code" >>"$tmp/said.$program"
    done
    cmp "$tmp/said.lvm2" "$tmp/said.ours" || fail "$words: $(cat "$tmp/said.ours") instead of $(cat "$tmp/said.lvm2")"
done
equal "what is left" "$(ours lvs --noheadings -o lv_name pool | tr -d ' ')" web

# A disk may still have an md superblock at its end. If the disk is taken all the same, the superblock is erased, so that
# md does not assemble the array again.
disks=
new_disk r 32M
for back in 65536 8192; do
    printf '\374\116\053\251' | dd of="$disk" bs=1 seek=$((33554432 - back)) conv=notrunc status=none
done
fails 5 ours pvcreate -y "$disk"
lvm_conf 'devices/md_component_detection = 0'
equal "wiped" "$(ours pvcreate -y "$disk" | grep -c 'Wiping linux_raid_member signature')" 2
equal "wiped for good" "$(ours pvcreate -y -ff "$disk" | grep -c 'Wiping linux_raid_member signature')" 0

# A disk that returns with a group that is gone, whose other disks have been given to a new one.
disks=
new_disk x 32M
new_disk y 32M
gone=$disk
staying=${disks%" $gone"}
# shellcheck disable=SC2086 # a list
ours vgcreate -q former $disks
ours lvcreate -q -an -l 1 -n old former "$gone" 2>/dev/null
disks=$staying
lvm_conf
lvm2 vgreduce -q --removemissing --force former >/dev/null 2>&1
lvm2 vgremove -q -y former >/dev/null 2>&1
# shellcheck disable=SC2086 # a list
ours vgcreate -q present $disks
ours lvcreate -q -an -l 1 -n data present 2>/dev/null
disks="$staying $gone"
lvm_conf
for words in 'vgremove -y former' 'lvremove -y former' 'lvcreate -an -l 1 -n more former'; do
    # shellcheck disable=SC2086 # words on purpose
    fails 5 ours $words
done
ours vgs former 2>&1 | grep -q 'belongs to VG present now' || fail "no word of whose the disk is: $(ours vgs former 2>&1)"
equal "the new group" "$(ours lvs --noheadings -o lv_name present 2>/dev/null | tr -d ' ')" data
equal "for LVM2" "$(lvm2 lvs --noheadings -o lv_name present 2>/dev/null | tr -d ' ')" data

# Two hosts have changed one group without knowing of each other.
disks=
new_disk a 32M
a=$disk
new_disk b 32M
b=$disk
ours vgcreate -q split "$a" "$b"
cp --sparse=always "$tmp/b.img" "$tmp/b.before"
ours lvcreate -q -an -l 1 -n left split "$a" 2>/dev/null
dd if="$a" of="$tmp/a.left" bs=1M iflag=direct status=none
dd if="$tmp/b.before" of="$b" bs=1M oflag=direct status=none
lvm_conf
ours lvremove -q -y split/left
ours lvcreate -q -an -l 1 -n right split "$b" 2>/dev/null
dd if="$tmp/b.before" of="$a" bs=1M count=0 status=none
# b now has seqno 4; bring a's half to the same number with other content.
dd if="$tmp/a.left" of="$a" bs=1M oflag=direct status=none
disks=$a
lvm_conf
cat >"$tmp/put.py" <<'PY'
import struct, sys, zlib
START = 0xf597a6cf
crc = lambda data: zlib.crc32(data, START ^ 0xffffffff) ^ 0xffffffff
with open(sys.argv[1], "r+b") as disk:
    disk.seek(4096)
    header = bytearray(disk.read(512))
    offset, size = struct.unpack_from("<QQ", header, 40)
    disk.seek(4096 + offset)
    text = disk.read(size).replace(b"seqno = 2", b"seqno = 4")
    disk.seek(4096 + offset)
    disk.write(text)
    struct.pack_into("<I", header, 40 + 16, crc(text))
    struct.pack_into("<I", header, 0, crc(bytes(header[4:])))
    disk.seek(4096)
    disk.write(header)
PY
requires python3
python3 "$tmp/put.py" "$a"
blockdev --flushbufs "$a" 2>/dev/null || :
disks="$a $b"
lvm_conf
fails 0 vg-tool vgs split
grep -q 'WARNING: VG split seqno 4 on .* differs from the one on' "$tmp/err" || fail "$(cat "$tmp/err")"
refuses 'differs from the one on' split

# --- a disk in use is not touched: not its first byte is erased before that is known
truncate -s 32M "$tmp/used.img"
mkfs.ext4 -q "$tmp/used.img"
used=$(losetup -f --show "$tmp/used.img")
cleanup "umount '$tmp/mounted' 2>/dev/null; losetup -d $used"
disks=$used
lvm_conf
mkdir "$tmp/mounted"
mount -o ro "$used" "$tmp/mounted"
before=$(head -c 65536 "$used" | cksum)
fails 5 vg-tool pvcreate -y "$used"
fails 5 vg-tool vgcreate -c n -y used "$used"
equal "a mounted disk after pvcreate and vgcreate" "$(head -c 65536 "$used" | cksum)" "$before"
