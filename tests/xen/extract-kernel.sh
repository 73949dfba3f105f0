#!/bin/sh
# domu-restore --extract prints what this machine's kernel reads from the same file system after a crash, or it fails.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/restic.sh"
requires debugfs fusermount3 genisoimage grub-fstest jq losetup lvm mformat mkfs.xfs mkzftree nbdfuse nbdkit sfdisk xfs_io perl
(: <>/dev/fuse) 2>/dev/null || skip 'needs FUSE'
. "$top/tests/lib/domu.sh"
cd "$tmp"
mkdir guest kernel
cleanup "! mountpoint -q $tmp/guest || umount $tmp/guest; ! mountpoint -q $tmp/kernel || umount $tmp/kernel"
says() { grep -qF -- "$1" err || fail "not said: $1: $(cat err)"; }
# shellcheck disable=SC2016 # a file's name
odd=$(printf 'it'\''s "a"\n$(name) \\é')
far=folder/$(printf './%.0s' $(seq 300))file

# crashed IMAGE MKFS...: a file system on a used disk. Its last changes are only in its journal. The folder `kernel' shows a copy.
crashed() {
    system=$1
    shift
    yes 'deleted secret' | head -c 32M >"$system"
    "$@" "$system" >/dev/null
    mount -o loop "$system" guest || skip "the kernel cannot mount $system"
    (
        cd guest
        mkdir etc folder empty busy many
        head -c 300000 /dev/urandom >folder/file
        echo old | tee etc/fstab "$odd" busy/changed >busy/removed
        : >nothing
        truncate -s 292000 holes && echo middle >>holes && truncate -s 600000 holes
        fallocate -l 65536 reserved && echo used | dd of=reserved bs=4k seek=3 conv=notrunc status=none
        seq -f 'pwrite -q %gk 1' 0 8 800 | xfs_io -f scattered
        seq -f 'many/a long name for the file %g' 300 | tr '\n' '\0' | xargs -0 touch
        ln -s ../reserved folder/relative
        ln -s /folder absolute
        ln -s "$far" long
        ln -s /proc/mounts dangling
        mkfifo pipe
    )
    umount guest
    mount -o loop "$system" guest
    head -c 5000 /dev/urandom | tee guest/busy/new >>guest/busy/changed
    rm guest/busy/removed
    sync guest/busy/new guest/busy/changed
    xfs_io -x -c 'shutdown -f' guest
    umount guest
    ! mountpoint -q kernel || umount kernel
    cp "$system" replayed
    mount -o loop replayed kernel
    equal "what the kernel replays in $system" "$(cat kernel/busy/* | wc -c)" 10004
}

in_partition() {
    rm -f parts
    truncate -s 36M parts
    printf '2048,,5\n4096,65536\n' | sfdisk -q parts
    dd if="$1" of=parts bs=1M seek=2 conv=notrunc status=none
}

# A group whose volume has its second half in front of the first one.
truncate -s 36M group
disk=$(losetup -f --show group) || skip 'needs a free loop device'
cleanup "losetup -d $disk"
guests_lvm() { lvm "$@" -qq --devices "$disk${second:+,$second}" --driverloaded n --config 'global/activation=0 backup { backup=0 archive=0 }'; }
guests_lvm vgcreate its-vg "$disk"
guests_lvm lvcreate -an -Zn -l 4 -n root its-vg "$disk:4-7"
guests_lvm lvextend -l 8 its-vg/root
in_lvm() {
    dd if="$1" of=group bs=1M count=16 seek=17 conv=notrunc status=none
    dd if="$1" of=group bs=1M skip=16 seek=1 conv=notrunc status=none
}

# is_right PATH [THE KERNEL'S PATH]: from the file system $chosen, if that is set.
is_right() {
    fails 0 domu-restore --extract "${chosen-}$1" backup
    cmp out "kernel${2-$1}" || fail "${chosen-}$1 of $system differs"
}
refuses() {
    fails 1 domu-restore --extract "${chosen-}$1" backup
    says "$2"
}
lists() {
    fails 0 domu-restore --extract "$1" backup
    equal "the list of $1 in $system" "$(sed '1d; $d; s,/$,,' out | cut -c 29- | sort)" \
        "$({ printf '.\n..\n' && find "kernel$1" -mindepth 1 -printf '%f\n'; } | sort)"
}
# A file that is only in the journal is right in ext4. Nothing but a kernel replays the log of XFS.
has_last_changes() {
    for file in "$@"; do
        if [ "$system" = ext4 ]; then is_right "$file"; else refuses "$file" 'in the log of XFS'; fi
    done
}

compare() {
    crashed "$@"
    echo "$system in LVM"
    in_lvm "$system"
    backup_of group >backup
    for file in /nothing /holes /scattered "/$odd" /folder/relative /long '/many/a long name for the file 299'; do is_right "$file"; done
    is_right /absolute/file /folder/file
    lists /empty/
    lists /many/
    has_last_changes /busy/new /busy/changed
    if [ "$system" = ext4 ]; then refuses /busy/removed 'no such file'; else refuses /busy/removed 'in the log of XFS'; fi
    refuses /folder/none 'no such file'
    refuses /empty 'is a directory'
    refuses /pipe 'a pipe'
    refuses /dangling 'leads to /proc/mounts'

    echo "$system on a disk and in a partition, with one UUID"
    in_partition "$system"
    backup_of "$system" parts >backup
    refuses /holes 'put one of (loop0) (loop1,msdos5) in front'
    for chosen in '(loop0)' '(loop1,msdos5)'; do
        is_right /reserved
        has_last_changes /busy/changed
    done
    chosen=
}

# With these variables, mkfs.xfs makes a file system of under 300 MB.
compare xfs env TEST_DIR=1 TEST_DEV=1 QA_CHECK_FS=1 mkfs.xfs -q -K -f
compare ext4 mkfs.ext4 -q -F -b 4096 -O inline_data -E nodiscard

echo 'a disk with LVM, and its copy'
cp group before
in_lvm xfs
backup_of before group >backup
refuses /holes 'put one of (lvm/its--vg-root) (lvm/its--vg-root~2) in front'

echo 'a volume in two stripes, which was extended by linear segments'
truncate -s 36M left right
disk=$(losetup -f --show left) && cleanup "losetup -d $disk"
second=$(losetup -f --show right) && cleanup "losetup -d $second"
guests_lvm vgcreate wide "$disk" "$second"
guests_lvm lvcreate -an -Zn -i 2 -I 64k -l 2 -n root wide "$disk:1" "$second:2"
guests_lvm lvextend -i 1 -l 4 wide/root "$second:0-1"
guests_lvm lvextend -i 1 -l 8 wide/root "$disk:2-5"
# The extents have 4 MiB, and begin at 1 MiB.
perl -e 'open LEFT, "+<left" and open RIGHT, "+<right" or die; seek LEFT, 5 << 20, 0; seek RIGHT, 9 << 20, 0;
    print { $_ % 2 ? RIGHT : LEFT } (read(STDIN, $chunk, 65536) && $chunk) for 0 .. 127' <ext4
dd if=ext4 of=right bs=1M skip=8 count=8 seek=1 conv=notrunc status=none
dd if=ext4 of=left bs=1M skip=16 seek=9 conv=notrunc status=none
# GRUB confirms that these are LVM's places.
grub-fstest -c 2 left right cat '(lvm/wide-root)0+65536' | cmp - ext4
backup_of right left >backup
for file in /folder/file /scattered /busy/new; do is_right "$file"; done
lists /many/
backup_of left >backup
refuses /folder/file '(lvm/wide-root): one of its disks is not in the backup'

echo 'a kind of volume that only GRUB assembles'
guests_lvm lvremove wide/root
guests_lvm lvcreate -an -Zn -l 8 -n one wide "$disk"
guests_lvm lvcreate -an -Zn -l 8 -n other wide "$second"
# lvcreate makes no mirror without device-mapper.
guests_lvm vgcfgbackup -f metadata wide
sed -i 's/, "VISIBLE"//; /logical_volumes {/a root { id = "mirror-0000-0000-0000-0000-0000-000000" status = ["READ", "WRITE", "VISIBLE"]\
segment_count = 1 segment1 { start_extent = 0 extent_count = 8 type = "mirror" mirror_count = 2 region_size = 4096 mirrors = ["one", 0, "other", 0] } }' metadata
guests_lvm vgcfgrestore -f metadata wide
in_both_legs() {
    for leg in left right; do dd if="$1" of=$leg bs=1M seek=1 conv=notrunc status=none; done
    backup_of left right >backup
}
# GRUB does not know the feature inline_data.
in_both_legs ext4
refuses /folder/file '(lvm/wide-root): it is a volume of the type mirror'
crashed usual mkfs.ext4 -q -F -b 4096 -E nodiscard
in_both_legs usual
refuses /folder/file 'may be wrong: (lvm/wide-root): only GRUB reads this one'
cmp out kernel/folder/file
refuses /busy/changed 'may be wrong'
# Its name may be on the disk already, or only in the journal.
refuses /busy/new 'only GRUB reads this one'
refuses /none 'cannot be looked up in (lvm/wide-root)'

echo 'a file system that only GRUB reads: Linux would unpack this file'
mkdir plain
seq 20000 >plain/numbers
mkzftree plain packed
genisoimage -quiet -R -z -o disc packed
backup_of disc ext4 >backup
refuses /numbers 'may be wrong: (loop0): only GRUB reads this one'
refuses /none 'cannot be looked up in (loop0)'
is_right /holes
says 'is from (loop1); others may have it too: (loop0)'

echo 'the guest has moved /srv to a second disk, and left the old files below the mount point'
mkdir -p first/etc first/srv moved
printf '/dev/xvda / ext4 defaults 0 1\n/dev/xvdb /srv ext4 defaults 0 2\n' >first/etc/fstab
echo old >first/srv/shop.db
ln -s /srv/shop.db first/etc/link
echo current | tee moved/shop.db >moved/new.db
for tree in first moved; do mkfs.ext4 -q -F -d $tree $tree.img 8M >/dev/null; done
backup_of first.img moved.img >backup
for file in /srv/shop.db /etc/link; do
    refuses $file 'mounts another file system on /srv: ask for /shop.db.'
    [ ! -s out ] || fail "$file: the hidden file was printed"
done
refuses /srv/ 'ask for /.'
refuses /srv/new.db 'ask for /new.db'
equal 'the file' "$(domu-restore --extract /shop.db backup)" current
equal 'the hidden file' "$(domu-restore --extract '(loop0)/srv/shop.db' backup)" old

# member NAME TEXT: a disk of a mirror from tests/golden/md, with this text in /file.
member() {
    truncate -s 16M "$1"
    mkdir -p files
    echo "$2" >files/file
    mkfs.ext4 -q -F -d files -E nodiscard,offset=1048576 "$1" 8M
    sed 1d "$top/tests/golden/md/$1.hex" |
        disk=$1 perl -ane 'BEGIN { open DISK, "+<", $ENV{disk} or die } seek DISK, $F[0], 0; print DISK pack "H*", $F[1]'
}
echo 'a mirror whose first disk is stale'
member 1.2-1 stale
member 1.2-0-alone current
backup_of 1.2-1 1.2-0-alone >backup
equal 'the file' "$(domu-restore --extract /file backup)" current

echo 'FAT beside an encrypted disk'
mformat -i fat -C -f 1440
mcopy -i fat kernel/holes kernel/nothing kernel/empty ::
{ printf 'LUKS\272\276\0\1' && head -c 2M /dev/zero; } | head -c 2M >secret
backup_of fat secret >backup
fails 1 domu-restore --extract /nothing backup
says 'may be in another file system too: (loop1): it is encrypted'
refuses /none '(loop1): it is encrypted'
chosen='(loop0)'
is_right /holes
is_right /nothing
fails 0 domu-restore --extract '(loop0)/empty/' backup
refuses /none 'no such file'

echo 'a crash has left a file of FAT with more bytes than clusters'
entry=$(grep -abo 'HOLES      ' fat | cut -d : -f 1)
printf '\0\0\20\0' | dd of=fat bs=1 seek=$((entry + 28)) conv=notrunc status=none
backup_of fat >backup
refuses /holes 'is incomplete'
