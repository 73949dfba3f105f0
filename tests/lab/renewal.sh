#!/bin/sh
# While two guests write: a disk is replaced, a host is added and filled, another one is evacuated and removed, and the
# copies are scrubbed. The commands are those of fivenines-trouble(7). md runs in the hosts.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
transport=nvme
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
three_hosts
on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.2'
two_guests vg /dev/vdc
on node1 'xen-domctl enroll web --rebuild-after never --prefer node1'
# By default the cluster would make the mirror that a person makes below.
on node1 'xen-domctl enroll db --copies 1 --rebuild-after never --prefer node1'
for guest in web db; do begins_to_write node1 $guest; done
are_all_on() { for guest in web db; do wait_for 120 are_on node1 $guest "$1" && goes_on $guest; done; }
# Emulation alone can stop a writer for over a second. Most commands touch both guests, so a third writer shows how long
# that is. It is on the same host, and on a disk that no command touches.
on node1 'mkdir /var/untouched && ln -s /var/untouched /run/guests/'
begins_to_write node1 untouched
# longest_pause WRITER RECORD: the most milliseconds between two records after that one.
longest_pause() {
    awk -v from="$2" '$1 == "record" && NF == 3 { if ($2 > from && $3 - last > most) most = $3 - last; last = $3 }
        END { print most }' "$tmp/$1.log"
}
# pauses COMMAND...: runs it. No guest may stand still for a second longer than the untouched writer.
too_long=
pauses() {
    web=$(acknowledged web) db=$(acknowledged db) untouched=$(acknowledged untouched)
    "$@"
    for guest in web db untouched; do goes_on $guest; done
    usual=$(longest_pause untouched "$untouched")
    for from in "web $web" "db $db"; do
        pause=$(longest_pause "${from% *}" "${from#* }")
        echo "${from% *}: at most $pause ms between two records, against $usual ms untouched"
        [ "$pause" -lt $((usual + 1000)) ] || too_long="$too_long ${from% *} in $3;"
    done
}

echo 'a linear volume gets a mirror, from another host'
await node1 30 'cluster-stat | grep "if node1 fails, no copy of vg/db is left"'
pauses example --on node3 fivenines-trouble.7 mirror
are_all_on 'node1 node2'
on node1 'xen-domctl set db --copies 2'

echo 'a scrub finds a change behind the mirror'
example fivenines-trouble.7 scrub
on node1 'xen-domctl scrub && cluster-stat --check'
# The guests do not use these blocks.
for part in web_mirror1 db_rimage_1; do
    on node1 "echo wrong | dd of=/dev/mapper/vg-$part-path bs=4k seek=5500 conv=sync oflag=direct status=none"
done
for guest in web db; do
    fails 1 on node1 "xen-domctl scrub $guest"
    on node2 "cluster-stat | grep 'scrub of $guest found [0-9]* KiB that differ'"
done
example fivenines-trouble.7 overwrite
on node3 'vg-tool lvchange -y --rebuild /dev/etherd/e0.2 vg/web_mirror1'
are_all_on 'node1 node2'
equal 'afterwards' "$(on node1 'xen-domctl scrub web && xen-domctl scrub db' | xargs)" 'web: scrubbed: 0 KiB differ db: scrubbed: 0 KiB differ'

echo 'a disk is replaced'
id=$(on node2 'cat /var/lib/aoe-vblade/e0.2.pv')
stop node2 target
on node2 'dd if=/dev/zero of=/dev/vdc bs=1M count=128 oflag=direct status=none'
are_all_on 'node1 old:node2'
fails 1 on node1 'xen-domctl heal web --rebuild'
says 'no other host has a disk'
on node2 "echo --replaces $id 0 2 eth1 /dev/vdb >/etc/cluster/exports"
daemon node2 target nvme-disks
pauses example --on node2 vg-tool.8 adopt s,/dev/md3,/dev/vdb,
are_all_on 'node1 node2'

echo 'a host is added and filled'
pauses example fivenines-trouble.7 add
await node1 30 'xen-domctl balance --data --dry-run | grep "no copy would be better"'
[ "$(on node1 'vg-tool pvs --noheadings -o pv_pe_alloc_count /dev/etherd/e0.3')" -gt 0 ] || fail 'node3 has no data'

echo 'a host is evacuated and removed'
pauses example fivenines-trouble.7 evacuate
await node1 60 'xen-domctl maintenance node2'
are_all_on 'node1 node3'
on node2 'cluster-leave --remove'
await node1 30 'conf=$(cluster-conf show) && ! echo "$conf" | grep "clusternode name=.node2"'
"$LAB" kill node2
are_all_on 'node1 node3'
equal 'starts of guests' "$(on node1 'cat /run/xl/last-id')" 2

echo 'a person has a copy rebuilt, and the cluster adds one'
on node1 'vg-tool vgextend vg /dev/vdb'
also_exports node3 1 3 /dev/vdb
await node1 30 'aoe-discover && aoe-stat e1.3'
on node1 'vg-tool vgextend vg /dev/etherd/e1.3'
ends_export node3 0 3
on node3 'dd if=/dev/zero of=/dev/vdc bs=1M count=128 oflag=direct status=none'
are_all_on 'node1 old:node3'
example fivenines-trouble.7 rebuild
on node1 'xen-domctl heal db --rebuild'
are_all_on 'node1 node3'
example fivenines-trouble.7 removemissing
example fivenines-trouble.7 copies
on node1 'xen-domctl explain db' | grep 'vg/db lacks a copy; no rebuild: no other host has a disk'
for guest in web db; do
    on node1 "records check --upto $(acknowledged $guest) /run/guests/$guest/records && xen-domctl scrub $guest | grep ' 0 KiB'"
done
equal 'standstills that a command has made a second longer' "$too_long" ''
