#!/bin/sh
# Only the cluster's own policy removes a backup, and only one of that guest of that cluster.
# Slow.
# shellcheck disable=SC2016 # lines of the settings
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
requires strace
a_repository
a_guest web vg/web
for day in 01 02 03; do DAY=2020-01-$day night web; done
prunes() { edit xen/repository '.pruned = 0' && "$@" domu-backup --all; }
exported() { prunes env RESTIC_REPOSITORY=repository RESTIC_PASSWORD=secret "$@"; }

echo 'a setting that is unread or odd removes nothing'
DAY=2020-01-02 KEEP=all night web
for odd in "KEEP='all" KEEP= keep=all KEPP=all "KEEP='--keep-last 0'" "KEEP='--keep-last 1 --tag domu-backup'" exit; do
    settings "$odd"
    fails 2 prunes
done
printf 'KEEP=all\r\n' | iconv -t utf-16 >/etc/default/domu-backup
exported
rm /etc/default/domu-backup
exported
settings
echo 'nor does version 0.3.0'
repository forget --quiet --host xen --tag domu-backup,nightly --keep-last 1
equal 'the backups' "$(days web)" '01 02 03 02'

echo 'the default, and no secret on a command line'
settings AWS_SECRET_ACCESS_KEY=made-up
prunes strace -f --seccomp-bpf -qq -s 4096 -e trace=execve -o trace
! grep -e made-up -e secret trace || fail 'a command line has a secret'
equal 'the backups' "$(days web)" '01 03 02'

echo "each guest has its policy, and the environment replaces only the common one"
a_guest db vg/db
settings "KEEP='--keep-last 1'" 'case $DOMAIN in web) KEEP=all ;; esac'
DAY=2020-01-04 domu-backup --restic db
for day in 05 06; do DAY=2020-01-$day night db; done
equal 'the backups' "$(days web), $(days db)" '01 03 02, 04 06'
exported KEEP='--keep-last 1'
equal 'the backups' "$(days web)" '01 03 02'
settings "KEEP='--keep-last 1'"
exported KEEP='--keep-last 2 --group-by host -o local.connections=3'
equal 'the backups' "$(days web)" '03 02'

echo 'the clock goes back'
writes vg/db
DAY=2001-01-07 night db
fails 1 domu-restore --restic db newest
sed -n 's/.* of 2001-01-07.*, type: //p' err | sh -e
cmp vg/vg/db vg/vg/newest

echo 'a new guest of an old name'
xen-domctl destroy web
vg-tool lvremove vg/web
a_guest web vg/web
settings "KEEP='--keep-last 1'"
for day in 08 09; do DAY=2020-01-$day night web; done
equal 'the backups' "$(days web)" '03 02 09'

echo 'another cluster of the same name'
cp vg/vg/web first
cp /var/lib/domu-backup/restore-all .
edit xen/repository '{}'
edit xen/backups/web '{}'
fails 1 domu-restore --restic --in-place web web
says 'of another guest'
writes vg/web
for day in 10 11; do DAY=2020-01-$day night web; done
equal 'the backups' "$(days web), $(days old | wc -w)" '03 02 09 11, 1'
sed -n 's/ web web/ web theirs/p' restore-all | sh -e
cmp first vg/vg/theirs
edit xen/repository '{}'
fails 1 domu-restore --restic --check web
says 'several clusters'
