#!/bin/sh
# domu-restore --extract gets single files out of backups in files and in restic, and changes and leaves nothing.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/restic.sh"
requires_root
requires debugfs fusermount3 grub-fstest jq mkfs.xfs nbdfuse nbdkit restic sfdisk
(: <>/dev/fuse) 2>/dev/null || skip 'needs FUSE'
. "$top/tests/lib/domu.sh"
export TMPDIR="$tmp/work" RESTIC_REPOSITORY="$tmp/restic" RESTIC_PASSWORD=secret RESTIC_CACHE_DIR="$tmp/cache"
cd "$tmp"
mkdir -p work root/etc data
says() { grep -qF -- "$1" err || fail "not said: $1: $(cat err)"; }
example_edits='s/ web / web-00 /'

# shellcheck disable=SC2016 # a file's name
odd='it'\''s "a" $(name) é'
head -c 300000 /dev/urandom >root/etc/fstab
echo root | tee root/both "root/$odd" >"root/etc/$(printf 'a\033b')"
ln -s etc/fstab root/link
echo data >data/both
echo older >data/changed
truncate -s 10M parts
printf 'label: gpt\n2048,2048\n4096,14336\n' | sfdisk -q parts
mkfs.ext4 -q -d root -E offset=2097152 parts 7M
yes garbage | head -c 4M >whole
mkfs.ext4 -q -b 1024 -E nodiscard -d data whole
{ echo newer && head -c 1018 /dev/zero; } >block
printf '%s\n' 'write /dev/null reserved' 'fallocate reserved 0 7' 'sif reserved size 8192' \
    jo "jw -b $(debugfs -R 'bmap changed 0' whole) block" jc | debugfs -w -f - whole >/dev/null
backup_of parts whole >backup
sum=$(cksum <backup)

echo 'from a partition and from a whole disk'
domu-restore --extract /link backup | cmp - root/etc/fstab
equal 'an odd name' "$(domu-restore --extract "/$odd" backup)" root
equal 'a change that is only in the journal' "$(domu-restore --extract /changed backup)" newer
equal 'preallocated blocks' "$(domu-restore --extract /reserved backup | cksum)" "$(head -c 8192 /dev/zero | cksum)"
fails 1 domu-restore --extract /both backup
says 'put one of (loop0,gpt2) (loop1) in front'
equal 'the chosen one' "$(domu-restore --extract '(loop1)/both' backup)" data
equal 'the backup' "$(cksum <backup)" "$sum"

echo 'from XFS'
printf '%s\n' none '0 0' 'd--755 0 0' 'file ---644 0 0 root/etc/fstab' '$' >prototype
mkfs.xfs -q -d file,name=xfs,size=300m -p prototype
backup_of xfs | dd of=other bs=1M iflag=fullblock conv=sparse status=none
domu-restore --extract /file other | cmp - root/etc/fstab

echo 'what cannot work'
fails 1 domu-restore --extract /etc/passwd backup
says 'no such file in'
fails 1 domu-restore --extract '(host)/etc/passwd' backup
fails 2 domu-restore --extract /both - <backup
fails 2 sh -c 'domu-restore --extract /etc/fstab backup >/dev/full'
head -c 5M backup >other
fails 1 domu-restore --extract /both other
says 'is not whole'
fails 1 domu-restore --extract /both "$top/tests/golden/domu/backup-1"
says 'no file system'

echo 'from restic'
restic init >/dev/null
restic backup --quiet --stdin --stdin-filename web-00.backup --tag domu-backup <"$tmp/backup"
example domu-restore.8 extract >listed
grep -q ' a?b$' listed || fail "the folder: $(cat listed)"
cmp fstab root/etc/fstab
rm fstab
example fivenines-guide.7 extract | cmp - listed
cmp fstab root/etc/fstab
domu-restore --check --restic "$(domu-restore --list | cut -f 3)"
fails 1 domu-restore --check --restic web
says 'no such backup'
equal 'what is left' "$(find work restic/locks -mindepth 1)" ''
