#!/bin/sh
# A name means its newest backup. If that is in doubt, nothing is restored, and the printed commands get each candidate.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
a_repository
mebibytes=1
a_domain db vg/db
a_domain web vg/web
# saves FILE: db gets new data and a backup. The file has that data.
saves() { writes vg/db && cp vg/vg/db "$1" && domu-backup --restic db; }
# types FILE...: each printed command restores the data of one of these files.
types() {
    sed -n 's/.*, type: //p' err >commands
    equal 'the number of commands' "$(wc -l <commands)" $#
    while read -r command; do
        sh -ec "$command" </dev/null
        cmp "$1" vg/vg/db
        shift
    done <commands
}
is_refused() {
    writes vg/db && cp vg/vg/db today
    fails 1 domu-restore --restic --in-place db db
    says "$1"
    cmp today vg/vg/db
}
newest() { domu-restore --list --json "$1" | jq -rs '.[-1].id'; }

echo 'a second site has copies of two repositories, one after the other'
DAY=2020-01-01 saves old
DAY=2020-01-02 saves old
mv repository second
a_repository
at_second_site() {
    RESTIC_FROM_PASSWORD=secret repository --no-cache -r second copy --quiet --from-repo repository
    settings "RESTIC_REPOSITORY=$tmp/second"
}
DAY=2020-03-01 saves new
at_second_site
writes vg/db
domu-restore --restic --in-place db db
cmp new vg/vg/db

echo 'a host of version 0.5.0 begins to count again'
rm -r repository
a_repository
edit xen/backups/db 'del(.restic)'
saves newer
at_second_site
is_refused 'has a later time'
types new newer

echo 'a backup to a file is no objection, and a backup that has vanished is'
settings
saves newest
domu-backup db file
domu-restore --restic --check db
mv repository/snapshots/"$(newest db)"* .
is_refused 'the cluster has recorded a later backup'
types newer

echo 'the check of an older backup does not verify the newest one'
edit xen/backups/db 'del(.verified)'
domu-restore --restic --check "db@$(newest db)"
equal 'when it was verified' "$(key xen/backups/db | jq .verified)" null

echo 'the last snapshot of db rots'
settings KEEP=all
writes vg/db
for name in db web; do xen-domctl create $name; done
night db web
for name in db web; do xen-domctl destroy $name; done
spoil repository/snapshots/"$(newest db)"* 40
rm -r cache
fails 1 domu-restore --restic --check db
says 'cannot read the snapshot'
domu-restore --restic --check web

echo 'and the cluster is lost: the other guest is restored'
for key in xen/repository xen/backups/db xen/backups/web; do edit $key '{}'; done
mv vg/vg/web web
xen-domctl remove db && xen-domctl remove web
rm vg/vg/* /etc/xen/*.cfg
fails 1 sh /var/lib/domu-backup/restore-all
says 'db: is not restored'
cmp web vg/vg/web
equal 'the volumes' "$(volumes)" vg/web
sed -n 's/.*, type: //p' err | sh -e
cmp newer vg/vg/db
fails 1 sh /var/lib/domu-backup/restore-all
says 'web: exists, and is not restored'
