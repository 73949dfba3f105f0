#!/bin/sh
# A backup that is killed, cannot read, stalls or rots leaves nothing that looks whole, and is told.
# Slow.
# shellcheck disable=SC2016 # commands for other shells
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
mkdir repository
mount -t tmpfs -o size=64M none repository
cleanup 'umount repository'
a_repository
a_guest web vg/web vg/more
things() { vg-tool lvs -o lv_name,lv_attr && ls repository/snapshots /etc/xen && cksum file* && cat xl/domains/web && grep -c "$tmp" /proc/mounts; }
is_as_before() { [ "$(things)" = "$before" ] && ! cluster-stat locks | grep B_; }
findings() { { cluster-stat --check --json || :; } | jq -r '.findings[].cause | select(startswith("backup"))' | xargs; }

echo 'a wrong setting is noticed from the first day on'
settings AT=half-past-two
fails 2 night
key xen/backups/web | jq -e .expected

echo 'the window, the hook and the rate'
settings AT=2:30 UNTIL=06:00
night
fails 1 domu-restore --list web
printf '#!/bin/sh\necho "$* $(ls /dev/vg | grep -c _backup)" >>%s; eval "${IN_HOOK-}"\n' "$tmp/hooked" >sbin/hook
chmod +x sbin/hook
settings AT=22:00 UNTIL=14:00 HOOK=hook RATE=4M
began=$(date +%s%3N)
night
[ $(($(date +%s%3N) - began)) -gt 2750 ] || fail '12 MiB were read too fast'
equal 'the hook, and its snapshots' "$(xargs <hooked)" 'before web 0 after web 2'
settings HOOK=hook
domu-backup web file
writes vg/web 1 && writes vg/web 2
before=$(things)

echo 'killed at each step'
export VICTIM="$tmp/victim"
# killed SIGNAL VARIABLE CONDITION COMMAND...: it gets the signal when the condition holds in that stand-in.
killed() {
    signal=$1 trigger="$2=! { $3; } || ! mv \$VICTIM \$VICTIM.hit 2>/dev/null || kill -$1 \$(cat \$VICTIM.hit)"
    shift 3
    fails $((128 + signal)) env "$trigger" sh -c 'echo $$ >"$VICTIM"; exec "$@"' sh "$@"
    if [ "$signal" = 9 ]; then wait_for 10 is_as_before; else equal 'what is there' "$(cluster-stat locks | grep B_ || things)" "$before"; fi
    tail -n 1 hooked | grep -q after
}
for signal in 9 15; do
    killed "$signal" IN_HOOK '[ $1 = before ]' domu-backup --restic web
    killed "$signal" VG_AFTER '[ $0 = lvcreate ]' domu-backup --restic web
    killed "$signal" IN_HOOK '[ $1 = after ]' domu-backup --restic web
    killed "$signal" BEFORE_RESTIC '[ $1 = backup ]' domu-backup --restic web
    killed "$signal" VG_AFTER '[ -e /dev/vg/web_backup ]' domu-backup web file
    killed "$signal" VG_AFTER '[ $0 = lvcreate ]' domu-restore file copy
done
killed 9 VG_AFTER '[ $0 = lvchange ]' domu-restore file copy
for signal in 9 15; do killed "$signal" BEFORE_RESTIC '[ $1 = mount ]' domu-restore --restic web copy; done
start backup.log env RATE=1 BEFORE_RESTIC='echo $$ >$VICTIM' domu-backup --restic web
reads_a_piece() { find "/proc/$(cat victim)/fd" -lname '*/volume*.*' | grep .; }
wait_for 20 reads_a_piece
kill -KILL "$pid"
has_ended() { ! running "$(cat victim)"; }
wait_for 10 has_ended
wait_for 10 is_as_before

echo 'a read fails while the pieces are hashed, while restic reads them, and on the way to a file'
cut='[ ! -e /dev/vg/web_backup ] || truncate -s 2M /dev/vg/web_backup'
fails 2 env VG_AFTER="$cut" domu-backup --restic web
says 'vg/web: cannot be read'
fails 2 env BEFORE_RESTIC="$cut" domu-backup --restic web
says 'vg/web: cannot be read'
fails 2 env VG_AFTER="$cut" domu-backup web file
fails 2 env IN_HOOK='[ $1 = after ]' domu-backup --restic web
head -c 4M file | fails 1 domu-restore - copy
equal 'what is there' "$(things)" "$before"

echo 'a file that cannot fit is refused before the first snapshot, also behind a redirection'
mkdir small
mount -t tmpfs -o size=5M none small
fails 2 env VG_AFTER=': >touched' domu-backup web small/web
says 'the backup needs 6 MiB, and only 5 are free'
equal 'what it has left' "$(find . -name touched -o -path './small/*')" ''
fails 2 sh -c 'domu-backup web - >small/web'
equal 'the bytes in the file' "$(wc -c <small/web)" 0
umount small

echo 'restic stalls'
fails 2 env STALL=5 BEFORE_RESTIC='[ $1 != backup ] || exec sleep 99' domu-backup --restic web
says 'has made no progress'
equal 'what is there' "$(things)" "$before"

echo 'a volume that gives other bytes at each read'
edit xen/backups/web 'del(.nightly)'
fails 0 env BEFORE_RESTIC='[ ! -e /dev/vg/web_backup ] || echo $$ | dd of=/dev/vg/web_backup bs=1M seek=1 conv=notrunc status=none' domu-backup --all
says 'without checksums'
domu-restore --restic --check web

echo 'a full repository recovers when KEEP is lowered'
fills() { for place in 0 1 2; do writes vg/web $place; done; }
settings KEEP=all
for _ in 1 2; do fills && night web; done
mount -o "remount,size=$(($(du -sk repository | cut -f 1) + 1500))k" repository
settings "KEEP='--keep-last 1'"
fills
fails 2 night web
says 'has 3 new MiB before compression, and the repository has room for 1'
night
mount -o remount,size=64M repository

echo 'rot is found in the night of its part, stops the pruning, and heals'
pack=$(find repository/data -type f -size +2500k)
printf rot | dd of="$pack" bs=1 seek=1000 conv=notrunc status=none
edit xen/repository ".checked = [range(28) | if . == $((0x$(basename "${pack%/*}") % 28)) then 0 else now - 90000 | floor end]"
edit xen/backups/web '.since = 1 | del(.verified)'
fails 2 night web
equal 'the finding, and the backups' "$(findings) $(days web | wc -w)" 'backup-damaged 2'
rm "$pack"
repository rebuild-index --quiet
night web
for backup in $(domu-restore --list web | cut -f 3); do domu-restore --restic --check "$backup" || repository forget -q "${backup#*@}"; done
edit xen/repository '.damaged = 1'
night
equal 'the findings' "$(findings)" ''
cluster-stat | grep -E '^  web +[0-9ms]+ ago +1d.* ago$'
domu-restore --restic web copy
cmp vg/vg/web vg/vg/copy
edit xen/repository '.checked = [1]'
equal 'the finding' "$(findings)" backup-unverified

echo 'a backup whose reader hangs gives way'
mkfifo pipe
exec 3<>pipe
start backup.log domu-backup web pipe
wait_for 20 grep MiB backup.log
xen-domctl destroy web
fails 143 wait "$pid"
equal 'the volumes' "$(volumes)" 'vg/copy vg/copy_more vg/more vg/web'
