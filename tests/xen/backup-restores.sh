#!/bin/sh
# What could be backed up can be restored, byte for byte.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
a_repository

echo 'a backup of version 0.3.0'
mkdir vg/ssd
domu-restore --restic old old
yes 'version 0.3.0' | head -c 3M | cmp - vg/ssd/old

echo 'an odd name, and volumes of one name in two groups'
a_guest 101-db ssd/db hdd/db
echo 'vif = [ "mac=aa:00:00:00:00:01" ]' >>/etc/xen/101-db.cfg
domu-backup --restic 101-db
writes hdd/db 2
fails 0 domu-backup --restic 101-db
says 'hdd/db: 3 MiB, 3 read, 1 new'
# are_restored AS-SSD AS-HDD
are_restored() { cmp vg/ssd/db "vg/$1" && cmp vg/hdd/db "vg/$2"; }
domu-restore --restic 101-db 2nd
are_restored ssd/2nd_db hdd/2nd_db
domu-restore --restic --keep-mac --vg ssd 101-db one
are_restored ssd/one_db_ssd ssd/one_db
equal 'files with the address' "$(cd /etc/xen && grep -l aa:00:00:00:00:01 ./* | xargs)" './101-db.cfg ./one.cfg'
domu-backup 101-db - | domu-restore - snapshots
are_restored "ssd/$(basename vg/ssd/domu*_?)" "hdd/$(basename vg/hdd/domu*_?)"
fails 1 domu-restore --restic 101-db one

echo 'with restic and tar alone, after the first backup is gone'
repository forget --quiet --prune "$(domu-restore --list --json 101-db | jq -rs '.[0].id')" >/dev/null
newest=$(domu-restore --list --json 101-db | jq -r .id)
example_edits="s/1a2b3c4d/$newest/" example_first='export RESTIC_REPOSITORY=repository RESTIC_PASSWORD=secret'
example domu-backup.8 plain >listed
grep -q hdd/db listed
cmp disk.img vg/hdd/db
equal 'its answer' "$(tail -n 1 listed)" true
truncate -s 2M disk.img
# shellcheck disable=SC2016 # sed's last line
fails 1 example domu-backup.8 plain '$!d'

echo 'on one host, from a read-only repository'
mount --bind -o ro repository repository
VG_HOSTS=1 domu-restore --restic 101-db alone
domu-restore --restic --disks /dev/ssd0,/dev/ssd0 101-db twice
umount repository
are_restored ssd/alone_db hdd/alone_db
equal 'their kinds' "$(cd vg/ssd && jq -r .segtype alone_db.json twice_db.json 2nd_db.json | xargs)" 'linear linear raid1'
# shellcheck disable=SC2016 # for restic's wrapper
fails 2 env BEFORE_RESTIC='[ "$1" != dump ] || exit 1' domu-restore --restic --check 101-db

echo 'one disk, a rollback, and a disk that is left out'
domu-backup 101-db file
domu-restore --only ssd/db file part
cmp vg/ssd/db vg/ssd/part_db
equal 'what --only has made' "$(find /etc/xen vg/hdd -name 'part*')" ''
xen-domctl snapshot 101-db before
xen-domctl destroy 101-db
writes ssd/db && writes hdd/db
domu-restore --restic --in-place --only hdd/db 101-db 101-db
cmp vg/hdd/db vg/hdd/2nd_db
fails 1 cmp vg/ssd/db vg/ssd/2nd_db
xen-domctl rollback 101-db before
are_restored ssd/2nd_db hdd/2nd_db
settings "LEAVE_OUT='hdd/*'"
domu-backup --restic 101-db
domu-restore --restic 101-db less
cmp vg/ssd/db vg/ssd/less_db
head -c 3M /dev/zero | cmp - vg/hdd/less_db
grep -q /dev/hdd/less_db /etc/xen/less.cfg

echo 'a file out of pieces'
requires debugfs fusermount3 grub-fstest nbdfuse nbdkit
mebibytes=8 a_domain web ssd/web
mkdir root
head -c 3000000 /dev/urandom >root/data
mkfs.ext4 -qF -d root vg/ssd/web
domu-backup --restic web
domu-restore --restic web --extract /data | cmp - root/data
(over_sftp 0 && script -qec 'domu-restore --restic web --extract /data >typed' /dev/null </dev/null)
cmp typed root/data

echo 'the command for the password runs in the folder of the caller'
echo secret >password
a_domain relative vg/relative
RESTIC_REPOSITORY=repository RESTIC_PASSWORD_COMMAND='cat password' domu-backup --restic relative
