#!/bin/sh
# Of three hosts one dies for good, its copies are rebuilt, and a second one dies. With nothing typed, both kinds of guest
# then run on the third host and have every acknowledged record. md runs in the hosts.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
three_hosts
on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.2 /dev/etherd/e0.3'
two_guests -m 1 vg /dev/vdc /dev/etherd/e0.2
for guest in web db; do
    on node1 "xen-domctl enroll $guest --rebuild-after 20"
    begins_to_write node1 $guest
    wait_for 60 are_on node1 $guest 'node1 node2'
done
await node1 30 'cluster-stat --check'

echo 'node2 dies'
"$LAB" kill node2
await node1 30 'cluster-stat | grep "web has an old copy.*rebuild"'
for guest in web db; do
    wait_for 120 are_on node3 $guest 'node1 node3'
    goes_on $guest
done
await node1 60 'cluster-stat --json | jq -e .pair'
# The dead disk has no extents in use any more.
await node1 60 'vg-tool pvs --noheadings -o pv_attr,pv_pe_alloc_count | grep "m  *0$"'
on node1 'cluster-stat availability --json' | jq -se 'length == 2 and all(.one_copy >= 20)'

echo 'backups and restores go on without the dead disk'
on node1 'set -e; domu-backup web /run/backup; domu-backup db - >/run/backup; domu-restore /run/backup db-then; rm /run/backup'

echo 'node1 dies'
"$LAB" kill node1
for guest in web db; do
    await node3 120 "records check --upto $(acknowledged $guest) /run/guests/$guest/records"
    echo "$guest has its $(acknowledged $guest) records"
    begins_to_write node3 $guest
done
on node3 'cluster-stat | grep "no other host has a disk"'
