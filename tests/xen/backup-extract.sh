#!/bin/sh
# --extract gives a file as it was, or says that the backup is damaged.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
requires debugfs fusermount3 grub-fstest nbdfuse nbdkit
a_repository
mebibytes=16 a_domain web vg/web
mkdir root
truncate -s 0 vg/vg/web
mkfs.ext4 -qF -b 4096 -O ^has_journal vg/vg/web 16M
head -c 60K /dev/urandom | tee root/file >root/sound
yes | head -c 3M >root/gap
printf '%s\n' 'write root/sound sound' 'write root/gap gap' 'write root/file file' 'write root/gap gap2' 'mkdir folder' \
    'write root/file folder/file' 'write root/gap gap3' | debugfs -w -f - vg/vg/web >/dev/null
block() { debugfs -R "bmap $1 0" vg/vg/web 2>/dev/null; }
domu-backup --restic web
domu-backup web file
domu-restore --restic web --extract /folder/file | cmp - root/file

echo "two pieces lack their beginning, as after restic's own repair"
tags=$(repository snapshots --json --tag name=web | jq -r '.[0].tags | join(",")')
repository restore --quiet --tag name=web --target pieces latest
for name in file folder; do
    piece=$(echo pieces/volume0/0000000/"$(printf %09d $(($(block $name) / 256)))".*)
    tail -c +4097 "$piece" >short && mv short "$piece"
done
(cd pieces && repository backup --quiet --host xen --tag "$tags" .)
is_damaged() {
    fails 1 domu-restore --restic web --extract "$1"
    says 'is missing or damaged'
    says 'because the backup is damaged'
}
is_damaged /file
equal 'what is printed' "$(wc -c <out)" 0
is_damaged /folder/file
is_damaged /folder/
domu-restore --restic web --extract /sound >got
cmp got root/sound

echo 'of a stream of version 0.3.0, only the first blob is left'
repository backup --quiet --stdin --stdin-filename stream.backup --tag domu-backup <file
tree=$(repository snapshots --json --path /stream.backup | jq -r '.[0].tree')
blobs=$(repository cat blob "$tree" | jq -c '.nodes[0].content[1:]')
for index in repository/index/*; do repository cat index "${index##*/}"; done |
    jq -r --argjson blobs "$blobs" '.packs[] | "\(.id[:2])/\(.id) \(.blobs[] | select(.id | IN($blobs[])).offset + 20)"' |
    while read -r pack at; do spoil "repository/data/$pack" "$at"; done
# Later versions of restic read ahead, and so fail at the table of contents.
! domu-restore --restic stream --extract /folder/file 2>err || fail 'it has succeeded'
grep -e 'because the backup is damaged' -e 'restic dump has failed' err || fail "$(cat err)"

echo 'a backup in a file has rotted'
spoil file $(($(head -n 2 file | wc -c) + $(block file) * 4096))
fails 1 domu-restore file --extract /file
says 'the extracted data may be wrong'
