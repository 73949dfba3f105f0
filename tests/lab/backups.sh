#!/bin/sh
# Nightly backups into restic over SFTP while guests move, stop and fail over. Then all hosts are lost, and the cluster is
# rebuilt as domu-restore(8) says. md runs in the hosts.
# shellcheck disable=SC2016,SC2086 # commands for the hosts; lists of names
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
transport=nvme
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/restic.sh"
example_edits='s,/dev/md3,/dev/vdc,; s/web-00/web/; s,^[0-9* ]* root /usr/sbin/,,'
three_hosts
a_backup_server $hosts
for host in $hosts; do
    # No kernel is booted, and a real one would take restic minutes under emulation.
    on $host 'for file in /boot/vmlinuz* /boot/initrd*; do echo "$file" >"$file"; done'
    # With GNU's head the stand-in for xl can move a domain. busybox's shell would prefer its own.
    tar -C /usr/bin -c dash head | on $host 'mkdir -p /etc/default; cd /opt/fivenines; tar -x; sed -i "1s,/bin/sh,$PWD/dash," xl-without-disks'
    daemon $host receive xen-domctl receive
done
on node1 'vg-tool vgcreate vg /dev/etherd/e0.3 /dev/vdc /dev/etherd/e0.2'
two_guests -m 1 vg /dev/vdc /dev/etherd/e0.2
is_whole web
notes web first
notes db data
# The stand-in for xl does not take a mounted file system along.
on node1 'umount /run/guests/db; rmdir /run/guests/db; xen-domctl enroll web --prefer node1 --class 2; xen-domctl enroll db --protect'
sum_of_db() { on node1 'dd if=/dev/vg/db bs=1M iflag=direct status=none | cksum'; }
sum=$(sum_of_db)
on node2 'xen-domctl snapshot db early'
on node1 'vg-tool lvcreate -q -s -L 4M -n undo vg/db'
fails 5 on node1 'vg-tool lvconvert --merge vg/undo'
says 'protected domain db'
on node1 'vg-tool lvremove -q -y vg/undo'

example domu-backup.8 repository
on node1 'cat /root/restic.password' >"$tmp/password"
# The night does not begin during the test.
on node1 'echo AT=$(date -d @$(($(date +%s) - 21600)) +%H:%M) >>/etc/default/domu-backup; tar -C / -c root/restic.password etc/default/domu-backup' >"$tmp/settings.tar"
for host in node2 node3; do on $host 'tar -C / -x' <"$tmp/settings.tar"; done

repository() { restic --no-cache -r "$tmp/backups/restic" -p "$tmp/password" "$@"; }
stored() { repository snapshots --no-lock --json | jq -r '.[].tags[] | select(startswith("name="))[5:]' | sort | xargs; }
snapshots() { on node1 'vg-tool lvs --noheadings -o lv_name' | grep _backup | xargs; }
has_no_backup() { ! on node1 'cluster-stat locks' | grep B_; }
# grow_old GUEST: its last backup is three days old.
grow_old() {
    on node2 "cluster-stat keys xen/backups/$1" | cut -f 4 |
        jq -c --arg key "xen/backups/$1" '(now - 3 * 86400 | floor) as $time | {id: 1, op: "put", $key, value: (. + {$time, nightly: $time}) | tojson}' |
        on node2 'socat -t 3 - UNIX:/run/cluster/cluster-join.sock,shut-none'
}
# stalls HOST OPTION...: domu-backup runs there, and has its snapshots.
stalls() {
    host=$1
    shift
    on "$host" 'rm -f /run/stalled; : >/run/stall'
    start backup.log on "$host" "echo \$\$ >/run/backup.pid; exec domu-backup $*"
    await "$host" 60 'test -e /run/stalled'
}
# gives_way VERB STATUS
gives_way() {
    fails "$2" wait "$pid"
    grep "called off: xen-domctl $1 is waiting" "$tmp/backup.log" || fail "$(cat "$tmp/backup.log")"
    equal 'snapshots that are left' "$(snapshots)" ''
}

echo 'a backup that is killed leaves nothing in restic'
stalls node1 --restic web
equal "the snapshot's disk" "$(on node1 'vg-tool lvs --noheadings -o devices vg/web_mirror0_backup' | sed 's/(.*//' | xargs)" /dev/vdc
fails 1 on node2 'domu-backup --restic web'
says 'another backup of it'
on node1 'kill -KILL $(cat /run/backup.pid)'
wait_for 30 has_no_backup
equal 'backups and snapshots' "$(stored)$(snapshots)" ''

echo 'a guest that moves during its backup is not forgotten, and one that moves afterwards is not saved twice'
stalls node1 --all
on node3 'xen-domctl migrate db node2'
gives_way migrate 0
equal 'backups' "$(stored)" web
example --on node2 domu-backup.8 cron
on node2 'xen-domctl migrate db node3'
# This run saves only node1's own files again, because their script can now restore db.
before=$(repository snapshots --no-lock --json | jq length)
on node1 'domu-backup --all'
equal 'what a second run adds' "$(repository snapshots --no-lock --json | jq -r ".[$before:][].paths[]")" /node1.tar
before=$(ls "$tmp/backups/restic/snapshots")
on node1 'domu-backup --all'
equal 'the repository after a third run' "$(ls "$tmp/backups/restic/snapshots")" "$before"
equal 'what node3 reads' "$(on node3 'domu-backup --all' 2>&1)" ''
equal 'backups' "$(stored)" 'db web'

echo 'an old backup is told of, and a wrong password is an error'
ages() { on node2 'cluster-stat --metrics /run/metrics; cat /run/metrics' | awk '/^fivenines_domain_backup_age/ { print int($2 / 86400) }' | xargs; }
grow_old web
equal 'days since the backups' "$(ages)" '0 3'
fails 1 on node2 'cluster-stat --check'
grep 'web was not backed up for 3d' "$tmp/out"
fails 2 on node1 'RESTIC_REPOSITORY=sftp:backup:restic RESTIC_PASSWORD=wrong domu-backup --restic web'
says 'wrong password'
equal 'days since the backups' "$(ages)" '0 3'

echo 'a backup gives way to a shutdown, and that of a stopped guest to its start on another host'
stalls node1 --restic web
on node2 'xen-domctl shutdown web'
gives_way shutdown 143
stalls node2 --all
on node1 'xen-domctl create web'
gives_way create 0
is_whole web

echo 'a maintenance calls it off'
stalls node3 --restic db
on node1 'xen-domctl set db --prefer node2; xen-domctl maintenance node3 on'
gives_way maintenance 143
await node1 60 'xen-domctl maintenance node3'
on node1 'xen-domctl maintenance node3 off'
runs_on() { on node1 'xen-domctl list --cluster --json' | jq -es --arg host "$2" --arg name "$1" 'any(.name == $name and .host == $host)'; }
wait_for 60 runs_on db node3

echo 'old nightly backups are removed, and manual ones stay'
example domu-backup.8 restic
notes web second
on node1 'KEEP="--keep-last 1" domu-backup --all'
equal 'backups' "$(on node2 'domu-restore --list --json web' | jq .nightly | xargs)" 'false true'
equal 'days since the backups' "$(ages)" '0 0'
first=$(on node2 'domu-restore --list web' | awk 'NR == 1 { print $3 }')
on node1 "xen-domctl shutdown web && domu-restore --in-place --restic $first web && xen-domctl create web"
equal 'the older backup' "$(on node1 'cat /run/guests/web/note')" first

echo "a host dies during a backup, with the snapshot's disk: the guest fails over, and moves on"
stalls node3 --restic db
"$LAB" kill node3
await node2 90 'grep data /run/guests/db/note'
equal 'snapshots that are left' "$(snapshots)" db_backup
on node2 'umount /run/guests/db; rmdir /run/guests/db; flock /run/xen-domctl/db.lock true; xen-domctl migrate db node1'
equal 'snapshots that are left' "$(snapshots)" ''

echo "the guest's snapshot has outlived its moves, and the host of one leg"
[ "$(sum_of_db)" != "$sum" ] || fail 'there is nothing to roll back'
on node1 'vg-tool lvs --noheadings -o lv_attr vg/db_snap_early' | grep 'p.$'
on node1 'xen-domctl set db --reset protect'
on node1 'xen-domctl shutdown db && xen-domctl rollback db early && domu-backup --restic db && domu-backup --all'
legs_in_sync_are_equal

echo 'all hosts are lost'
cluster=$(on node1 'domu-restore --list --json db' | jq -rs '.[0].cluster_id')
example_edits="$example_edits; s/5f3a9c1e7b20d846/$cluster/"
"$LAB" up 3 --no-xen --disk 128M --disk 128M
give_programs $hosts
give_scripts $hosts
a_backup_server $hosts
for host in $hosts; do
    on $host 'cat >/root/restic.password; rm /boot/vmlinuz* /boot/initrd*' <"$tmp/password"
    on $host 'cd /opt/fivenines; cat >systemctl; chmod +x systemctl' <<'END'
#!/bin/sh -e
modprobe aoe aoe_deadsecs=30 aoe_iflist=eth1
for daemon in cluster-join nvme-disks; do
    FENCE_PATH=/opt/fivenines setsid $daemon >/run/$daemon.log 2>&1 </dev/null &
done
END
    example --on $host domu-restore.8 host
done
for host in $hosts; do await $host 60 'cluster-stat && aoe-discover && [ $(aoe-stat | wc -l) = 2 ]'; done
give_guests $hosts
for host in $hosts; do daemon $host xen-keeper xen-keeper; done
await node1 60 '[ $(cluster-stat keys xen/host/ | grep -c macs) = 3 ]'
# As in the same shell.
example_first=$(example --print domu-restore.8 host '/^export/!d')
example domu-restore.8 guests
await node1 60 'test -e /run/guests/web/note'
is_whole web
equal 'the rules' "$(on node2 'xen-domctl show --here --json web' | jq -r .rules)" '--prefer node1 --class 2'
has_noted web second
on node1 'vg-tool lvchange -aey vg/db'
equal 'the guest that was rolled back' "$(sum_of_db) $(on node1 'vg-tool lvs --noheadings -o segtype vg/db' | xargs)" "$sum raid1"
