#!/bin/sh
# A restore fetches only what differs, and damage costs only the damaged pieces.
# Slow.
# shellcheck disable=SC2016 # for restic's shell
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
requires fusermount
a_repository
mebibytes=16 a_domain db vg/db
is_linear vg/db
head -c 12M /dev/urandom 1<>vg/vg/db
cp vg/vg/db disk
domu-backup --restic db
domu-backup db file

echo "neither damage in restic's cache nor a script with its own number of connections costs a restore"
# spoil_cache KIND OFFSET
spoil_cache() {
    rm -r cache && repository ls --tag name=db latest >/dev/null
    find cache/*/"$1" -type f | while read -r cached; do spoil "$cached" "$2"; done
}
for place in 'snapshots 20' 'index 20' 'data 20'; do
    # shellcheck disable=SC2086 # two words
    spoil_cache $place && writes vg/db
    domu-restore --restic --in-place db db
    cmp disk vg/vg/db
done
spoil_cache data 20 && writes vg/db
BEFORE_RESTIC='set -- "$@" -o s3.connections=2' domu-restore --restic --salvage --in-place db db
cmp disk vg/vg/db
rm -r cache
over_sftp 0
# differing FILE: the numbers of the MiB in which it differs from the backed-up disk.
differing() { for at in $(seq 0 15); do cmp -s -n 1M -i "${at}M" disk "$1" || echo "$at"; done | xargs; }

echo 'in place, a changed piece is fetched for the check and for the write, and holes stay'
writes vg/db 3 && writes vg/db 14
fails 0 domu-restore --restic --in-place db db
says '2 of 16 MiB differ'
cmp disk vg/vg/db
equal 'the MiB that were fetched' "$(fetched)" 2
[ "$(du -m vg/vg/db | cut -f 1)" -le 14 ] || fail 'equal pieces were written'

echo 'a connection that breaks loses nothing, also if the server is away for a while'
: >fetched.cut
BEFORE_RESTIC='[ -e fetched.cut ] || ! mkdir away || exit 1' domu-restore --restic --salvage db broken
[ -e away ] || fail 'it has not broken'
cmp disk vg/vg/broken

echo 'on a terminal, Ctrl-C ends it, although restic has handed the terminal to its ssh and then to itself'
mkfifo hold
{ wait_for 20 test -e held && printf '\3' && wait_for 20 test ! -e vg/vg/ended; } |
    BEFORE_RESTIC='[ $1 != mount ] || { : >held; exec cat hold; }' fails 130 timeout 30 script -qec 'exec domu-restore --restic db ended' /dev/null

echo 'without a mount, restic dumps'
writes vg/db 5
fails 2 env BEFORE_RESTIC='[ $1 != mount ] || set -- "$@" -o sftp.command=false' domu-restore --restic --in-place db db
equal 'what differs after a connection that has failed' "$(differing vg/vg/db)" 5
fails 0 env BEFORE_RESTIC='[ $1 != mount ] || exit 1' domu-restore --restic --in-place db db
says 'apt-get install fuse3'
cmp disk vg/vg/db

echo 'six bad bytes: a restore fails, and writes nothing'
spoil "$(find repository/data -type f -size +4M | head -n 1)" 2000000
fails 2 domu-restore --restic db copy
says --salvage
bad=$(sed -n 's/.*cannot read MiB \([0-9]*\) of vg.db.*/\1/p' err)
equal 'the volumes' "$(volumes)" 'vg/broken vg/db'
writes vg/db 15
domu-restore --restic --in-place db db
writes vg/db "$bad" && writes vg/db 15
fails 2 domu-restore --restic --in-place db db
equal 'what differs' "$(differing vg/vg/db)" "$bad 15"

echo 'a salvage gets all other pieces'
salvages() {
    fails 1 domu-restore --restic --salvage "$@"
    equal 'the list' "$(grep offset out)" "vg/db: offset $((bad << 20)), length 1048576: lost"
}
salvages --check db
equal 'when it was verified' "$(key xen/backups/db | jq .verified)" null
example --print domu-restore.8 salvage | fails 1 sh
salvages --in-place db db
equal 'what differs' "$(differing vg/vg/copy) $(differing vg/vg/db)" "$bad $bad"
xen-domctl create copy

echo 'also if the table of contents is lost'
blob=$(repository dump --tag name=db latest /contents | sha256sum | cut -c -64)
for index in repository/index/*; do repository cat index "${index##*/}"; done |
    jq -r --arg id "$blob" '.packs[] | "\(.id[:2])/\(.id) \(.blobs[] | select(.id == $id).offset + 20)"' | { read -r pack at && spoil "repository/data/$pack" "$at"; }
fails 2 domu-restore --restic db nameless
says --salvage
fails 1 domu-restore --restic --salvage --in-place db db
says 'without --in-place'
fails 1 domu-restore --restic --salvage db nameless
equal 'the list' "$(grep 'lost$' out)" "db: its domain file and the names of its volumes: lost
unknown/volume0: offset $((bad << 20)), length 1048576: lost"
equal 'what differs' "$(differing vg/vg/nameless_volume0)" "$bad"
[ ! -e /etc/xen/nameless.cfg ] || fail 'it has made a domain file up'

echo 'a missing file of the repository: the advice makes the salvage quick'
head -c 16M /dev/urandom >vg/vg/db
touch before
domu-backup --restic db
rm "$(find repository/data -type f -newer before -size +4M | head -n 1)"
start missing.log domu-restore --restic --salvage db slow
wait_for 20 grep -q 'first run: ' missing.log
end "$pid"
sed -n 's/.*first run: //p' missing.log | head -n 1 | sh -e >/dev/null
fails 1 timeout 40 domu-restore --restic --salvage db quick
grep -q ': lost$' out

echo 'and what is left of a file'
head -c 11000000 file | fails 1 domu-restore --salvage - short
grep -x 'vg/db: offset 10485760, length 6291456: lost' out
equal 'what differs' "$(differing vg/vg/short)" '10 11'

echo "a guest's mirror keeps its data if its superblock is lost"
. "$top/tests/lib/restic.sh"
copies='["vg/a", "vg/b"]' backup_of disk >mirrored
head -c 11000000 mirrored | fails 1 domu-restore --salvage - halves
says 'create its md array again'
equal 'what differs' "$(differing vg/vg/halves_a), $(differing vg/vg/halves_b)" '10 11, 10 11'
! grep /run/domu-restore /proc/mounts || fail 'a mount is left'
