#!/bin/sh
# No name of a guest or a volume defeats a backup or its restore, and a rebuilt cluster gets its backups' settings back.
# Slow.
# shellcheck disable=SC2016 # for the settings
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
a_repository
settings "KEEP='--keep-daily 30 -o rest.secret=1'" "SKIP='a*
b'" 'HOOK=": secret"' 'case $DOMAIN in web) KEEP=-l10 RATE=1G ;; esac'
saved() { repository dump --path "/$(hostname).tar" latest "/$(hostname).tar" | tar -xO "var/lib/domu-backup/$1"; }

echo "a volume has the name of another one's snapshot"
a_guest web vg/web vg/web_backup
cp vg/vg/web first && cp vg/vg/web_backup second
night
domu-backup web file
equal 'the volumes' "$(volumes)" 'vg/web vg/web_backup'

echo 'the settings are saved, without secrets'
saved settings >kept
! grep secret kept || fail 'a secret is saved'
rules() { DOMAIN=$1 sh -c '. ./kept; echo "$KEEP/$SKIP/$RATE"'; }
equal 'the rules' "$(rules db) $(rules web)" '--keep-daily=30/a* b/ -l=10/a* b/1G'
example --print domu-restore.8 settings 's,/root/old/[^ ]*,kept,' | RESTIC_REPOSITORY=$tmp/repository RESTIC_PASSWORD=secret bash -e
night web
equal 'the rules of the rebuilt cluster' "$(saved settings)" "$(grep -v HOOK kept)"

echo 'the guest is renamed, and another one gets its name'
xen-domctl rename web shop
sed 's/"web"/"shop"/' /etc/xen/web.cfg >/etc/xen/shop.cfg
a_guest web vg/new
night
equal 'its backups' "$(domu-restore --list shop | cut -f 3 | cut -d @ -f 1 | xargs)" 'web web'
saved restore-all | sed -n 's/ shop$/ rebuilt/p' | sh -e
cmp first vg/vg/rebuilt
fails 1 domu-restore --restic --in-place web shop
says 'is a backup of web'

echo 'its volumes swap their names'
xen-domctl destroy shop
for end in '' .json; do (cd vg/vg && mv web$end swap && mv web_backup$end web$end && mv swap web_backup$end); done
for backup in '--restic shop' file; do
    writes vg/web 1 && writes vg/web_backup 2
    # shellcheck disable=SC2086 # words
    domu-restore --in-place $backup shop
    cmp first vg/vg/web_backup
    cmp second vg/vg/web
done

echo "the new name's policy spares the backups of the former name"
xen-domctl create shop
settings KEEP=-l1
for _ in 1 2; do night shop; done
equal 'its backups' "$(domu-restore --list shop | cut -f 3 | cut -d @ -f 1 | xargs)" 'web web shop'

echo 'the longest names'
long=$(printf 'g%099d' 0)
a_guest "$long" "vg/$long-0123456789"
VG_AFTER='! ls /dev/vg | grep -E ".{115}"' domu-backup --restic "$long"
domu-restore --restic "$long" short
cmp "vg/vg/$long-0123456789" vg/vg/short-0123456789

echo 'a file that only skips all guests says that their backups are made in another way'
echo "SKIP='*'" >/etc/default/domu-backup
night
equal 'the record' "$(key xen/backups/shop | jq -c '[.skipped, .expected]')" '[true,null]'
settings "SKIP='g*'"
night
equal 'the record afterwards' "$(key xen/backups/shop | jq -c '[.skipped, .expected > 0]')" '[null,true]'
