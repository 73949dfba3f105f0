#!/bin/sh
# One of three hosts loses NVMe/TCP in both directions, and stays a member. It cannot lock the other two out of the group.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
transport=nvme
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
three_hosts
on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.2 /dev/etherd/e0.3'
# reports HOST 'OWN REMOTE': it says that it reads so many disks.
reports() {
    [ "$(on node1 "cluster-stat keys xen/reach/$1 --json" | jq '.value | fromjson | .groups[] | .own, .remote | length' | xargs)" = "$2" ]
}
for host in $hosts; do wait_for 30 reports "$host" '1 2'; done

"$LAB" net nft 'add table bridge disks; add chain bridge disks frames { type filter hook forward priority 0; }
    add rule bridge disks frames iifname n3eth1 tcp dport { 4420, 8004 } drop
    add rule bridge disks frames oifname n3eth1 tcp dport { 4420, 8004 } drop'
wait_for 60 reports node3 '1 0'
fails 5 on node3 'vg-tool lvcreate -y -n odd -L 4M vg /dev/vdc'
grep -q 'cannot reach disks that work on node1, node2' "$tmp/err" || fail "$(cat "$tmp/err")"
await node1 30 'cluster-stat --check | grep "node3 misses disks of vg"'
on node1 'vg-tool lvcreate -y -n healthy -L 4M vg /dev/vdc && vg-tool lvchange -an vg/healthy'
on node2 'vg-tool lvchange -aey vg/healthy'

echo 'the link is back'
"$LAB" net nft delete table bridge disks
for host in $hosts; do wait_for 60 reports "$host" '1 2'; done
on node3 'vg-tool lvcreate -y -n odd -L 4M vg /dev/vdc'
