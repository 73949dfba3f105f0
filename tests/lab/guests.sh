#!/bin/sh
# Debian guests of domu-new on Xen, with a mirror inside and with one of the host: they are enrolled, boot and answer.
# A backup of the running guest boots under another name.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/guests.sh"
hosts_up 2 --disk 64M --disk 640M
cleanup clues
give_scripts node1 node2
a_kept_cluster 'xen-domctl receive' xen-keeper
await node1 30 'aoe-discover && aoe-stat e0.1'
await node2 30 'aoe-discover && aoe-stat e0.0'
on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.1'
a_template node1 vg/virgin /dev/vdc
new="domu-new --from vg/virgin --memory 128 --extra '$guest_arguments'"
answers() { "$LAB" net ping -c 1 -W 1 "$1"; }
host_of() { ask xen-domctl list --cluster --json | jq -r "select(.name == \"$1\").host"; }
has_copies() { [ "$(copies_of "$1" --json | jq -r 'select(.current).volume' | xargs)" = "$2" ]; }

echo 'a guest that mirrors its disks'
on node1 "$new web --ip 192.168.100.101"
wait_for 120 answers 192.168.100.101
has_copies web 'vg/web_mirror0 vg/web_mirror1' || fail "$(ask xen-domctl copies)"
on "$(host_of web)" 'xen-domctl shutdown web'

echo 'a guest that its host mirrors'
on node1 "$new db --raid1 --ip 192.168.100.102"
wait_for 120 answers 192.168.100.102
wait_for 60 has_copies db 'vg/db_rimage_0 vg/db_rimage_1'

echo 'its backup while it runs'
host=$(host_of db)
on "$host" 'domu-backup db /var/db && xen-domctl shutdown db'
! answers 192.168.100.102 >/dev/null || fail 'a guest that was shut down answers'
on "$host" 'domu-restore /var/db again && xen-domctl create again'
wait_for 120 answers 192.168.100.102
