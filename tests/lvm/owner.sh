#!/bin/sh
# A disk that may still be in use is not taken: neither pvcreate, vgcreate nor pvremove touches a disk whose metadata
# cannot be read, whatever its label says. LVM2 has the same exit status, unless a comment says why not.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
requires python3

# damage.py DISK DAMAGE...: with correct checksums, but for the one that is to be wrong.
cat >"$tmp/damage.py" <<'PY'
import struct, sys, zlib

START = 0xF597A6CF
path, damages = sys.argv[1], sys.argv[2:]


def crc(data):
    return zlib.crc32(data, START ^ 0xFFFFFFFF) ^ 0xFFFFFFFF


def sector(disk, at, change, checksum, covered):
    disk.seek(at)
    bytes_ = bytearray(disk.read(512))
    change(bytes_)
    struct.pack_into("<I", bytes_, checksum, crc(bytes(bytes_[covered:])))
    disk.seek(at)
    disk.write(bytes_)


def behind_lists(label, lists):
    at = 72
    for _ in range(lists):
        while struct.unpack_from("<Q", label, at)[0]:
            at += 16
        at += 16
    return at


def flip(disk, at):
    disk.seek(at)
    byte = disk.read(1)[0]
    disk.seek(at)
    disk.write(bytes([byte ^ 1]))


def old_label(label):
    at = behind_lists(label, 2)
    label[at:] = bytes(512 - at)


def new_status(disk):
    disk.seek(4096 + 40)
    offset, size = struct.unpack("<QQ", disk.read(16))
    disk.seek(4096 + offset)
    text = disk.read(size).replace(b'"RESIZEABLE"', b'"RESHAPABLE"', 1)
    disk.seek(4096 + offset)
    disk.write(text)
    sector(disk, 4096, lambda header: struct.pack_into("<I", header, 56, crc(text)), 0, 4)


with open(path, "r+b") as disk:
    for damage in damages:
        match damage:
            case "old-label":
                sector(disk, 512, old_label, 16, 20)
            case "unused-flag":
                sector(disk, 512, lambda s: struct.pack_into("<I", s, behind_lists(s, 2) + 4, 0), 16, 20)
            case "area-beyond-end":
                sector(disk, 512, lambda s: struct.pack_into("<Q", s, behind_lists(s, 1), 1 << 40), 16, 20)
            case "newer-area":
                sector(disk, 4096, lambda s: struct.pack_into("<I", s, 20, 2), 0, 4)
            case "empty-area":
                sector(disk, 4096, lambda s: s.__setitem__(slice(40, 512), bytes(472)), 0, 4)
            case "bad-label":
                flip(disk, 512 + 100)
            case "bad-header":
                flip(disk, 4096 + 100)
            case "bad-text":
                flip(disk, 4096 + 512 + 20)
            case "newer-status":
                new_status(disk)
            case _:
                sys.exit(f"no such damage: {damage}")
PY

new_disk a 16M
new_disk b 16M
b=$disk
a=${disks%" $b"}
a=${a# }

# fresh OPTIONS DAMAGE...: a disk of the group `old' with that damage.
fresh() {
    options=$1
    shift
    rm -f "$LVM_SYSTEM_DIR/backup/"*
    dd if=/dev/zero of="$a" bs=1M oflag=direct status=none 2>/dev/null || :
    # shellcheck disable=SC2086 # words on purpose
    lvm2 vgcreate -qq $options old "$a" 2>/dev/null
    python3 "$tmp/damage.py" "$a" "$@"
    blockdev --flushbufs "$a"
    sha256sum "$a" >"$tmp/sum"
}

# kept STATUS WORDS COMMAND...: vg-tool and LVM2 both end with that status, ours says the words, and the disk stays as
# it was.
kept() {
    wanted=$1 words=$2
    shift 2
    fails "$wanted" vg-tool "$@" "$a"
    grep -q -- "$words" "$tmp/err" || fail "$damage: $*: $(cat "$tmp/err")"
    sha256sum -c --quiet "$tmp/sum" || fail "$damage: $* has written to the disk"
    theirs=0
    lvm2 "$@" "$a" >/dev/null 2>&1 </dev/null || theirs=$?
    equal "$damage: LVM2's exit status of $*" "$theirs" "$wanted"
}

disks=$a
lvm_conf ''
for damage in 'old-label bad-text' 'old-label bad-header' 'old-label newer-area' 'old-label area-beyond-end' \
    'unused-flag bad-text' 'bad-header'; do
    # shellcheck disable=SC2086 # words on purpose
    fresh '' $damage
    for command in 'pvcreate -y' 'pvcreate -y -ff' 'vgcreate -y new' 'pvremove -y -ff'; do
        # shellcheck disable=SC2086 # words on purpose
        kept 5 "erase it with 'wipefs -a $a' first" $command
    done
done
wipefs -qa "$a"
vg-tool vgcreate -q new "$a" || fail "the way out that the message names"

# A text from the future still names its group, and so does the second area where the first is empty.
for damage in 'old-label newer-status' 'old-label empty-area'; do
    # shellcheck disable=SC2086 # words on purpose
    fresh '--pvmetadatacopies 2' $damage
    kept 5 'of volume group "old" without -ff' pvcreate -y
    kept 5 "is already in volume group 'old'" vgcreate -y new
    kept 5 'is used by VG old so please use vgreduce first' pvremove -y
done
vg-tool vgcreate -q -y -ff new "$a" 2>/dev/null || fail "vgcreate -ff"
equal "after vgcreate -ff" "$(lvm2 vgs --noheadings -o vg_name 2>/dev/null | tr -d ' ')" new

# LVM2 takes a disk with a damaged label for an empty one.
damage=bad-label
fresh '' $damage
fails 5 vg-tool pvcreate -y "$a"
grep -q "Can't initialize PV '$a' without -ff" "$tmp/err" || fail "$(cat "$tmp/err")"
fails 5 vg-tool vgcreate -y new "$a"
fails 5 vg-tool pvremove -y "$a"
sha256sum -c --quiet "$tmp/sum" || fail "a disk with a damaged label was written to"
vg-tool pvcreate -q -y -ff "$a" 2>/dev/null || fail "pvcreate -ff"

# A disk without a metadata area of its own is told by its group's other disk; when that is away, by its label, unless
# the label is too old. LVM2 takes it then.
disks="$a $b"
lvm_conf ''
lvm2 pvcreate -qq -y -ff --metadatacopies 0 "$a" 2>/dev/null
lvm2 vgcreate -qq pair "$a" "$b"
disks=$a
lvm_conf ''
damage='no area'
sha256sum "$a" >"$tmp/sum"
kept 5 'is used by a VG but its metadata is missing' pvcreate -y
python3 "$tmp/damage.py" "$a" old-label
blockdev --flushbufs "$a"
fails 5 vg-tool pvcreate -y "$a"
grep -q 'its label is too old to tell' "$tmp/err" || fail "$(cat "$tmp/err")"

# A free disk is taken without a question, also with an old label.
lvm2 pvcreate -qq -y -ff "$a" 2>/dev/null
python3 "$tmp/damage.py" "$a" old-label
blockdev --flushbufs "$a"
vg-tool vgcreate -q new "$a" </dev/null 2>/dev/null || fail "a free disk with an old label"
