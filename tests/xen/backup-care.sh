#!/bin/sh
# The verification reads what a new machine would read, and the care of the repository gives way to a restore.
# Slow.
# shellcheck disable=SC2016 # for restic's shell
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
a_repository
mebibytes=16 a_guest web vg/web
night web
is_unchecked() { edit xen/repository 'del(.checked) | .pruned = 0'; }

echo 'a restore calls a verification off, which is no failure'
is_unchecked
BEFORE_RESTIC='[ "$1" != check ] || { : >checks; exec sleep 60; }' timeout 30 domu-backup --all 2>care.log &
care=$!
wait_for 20 test -e checks
domu-restore --restic web copy
wait $care || fail "$(cat care.log)"
grep 'is postponed' care.log
cmp vg/vg/web vg/vg/copy
equal 'what counts as verified' "$(key xen/repository | jq '.checked // [] | length')" 0
[ "$(du -k vg/vg/copy | cut -f 1)" -lt 4096 ] || fail 'blank pieces were written onto an erased volume'

echo 'after three such days a backup waits, and a restore still does not'
edit xen/repository '.since -= 3 * 86400'
rm checks
BEFORE_RESTIC='[ "$1" != check ] || { : >checks; exec sleep 60; }' timeout 50 domu-backup --all 2>care.log &
care=$!
wait_for 20 test -e checks
domu-backup --restic web &
backup=$!
# It asks again and again, each time for long enough to be seen.
are_waiting() { cluster-stat locks --json | jq -e "select(.resource == \"domu-backup\").waiting | length == $1"; }
for count in 1 0 1; do wait_for 5 are_waiting $count; done
! grep 'is postponed' care.log || fail 'it has given way to the backup'
domu-restore --restic --check web
wait $care || fail "$(cat care.log)"
wait $backup
grep 'is postponed' care.log

echo 'nothing is pruned under a restore'
mkfifo morning
BEFORE_RESTIC='case $* in mount*) : >begun; cat morning ;; esac' domu-restore --restic web second &
restore=$!
wait_for 20 test -e begun
domu-backup --all
equal 'the time of the last prune' "$(key xen/repository | jq '.pruned // 0')" 0
: >morning
wait $restore
domu-backup --all
key xen/repository | jq -e '.pruned > 0'

echo "damage that this host's cache hides is found"
for pack in $(cd cache/*/ && ls data/*/*); do
    chmod u+w "repository/$pack"
    printf rotten | dd of="repository/$pack" bs=1 seek=20 conv=notrunc status=none
done
domu-restore --restic web cached
! domu-restore --check --restic web || fail 'the backup counts as whole'
is_unchecked
fails 2 domu-backup --all
says 'the repository is damaged'
