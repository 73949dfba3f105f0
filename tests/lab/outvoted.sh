#!/bin/sh
# One of three hosts loses AoE in both directions, and stays a member. It cannot lock the other two out of the group.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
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

on node3 'kill -STOP $(cat /run/target.pid); aoe-interfaces eth0'
wait_for 60 reports node3 '1 0'
fails 5 on node3 'vg-tool lvcreate -y -n odd -L 4M vg /dev/vdc'
grep -q 'misses disks that work on node1, node2' "$tmp/err" || fail "$(cat "$tmp/err")"
await node1 30 'cluster-stat --check | grep "node3 misses disks of vg"'
on node1 'vg-tool lvcreate -y -n healthy -L 4M vg /dev/vdc && vg-tool lvchange -an vg/healthy'
on node2 'vg-tool lvchange -aey vg/healthy'

echo 'the link is back'
on node3 'kill -CONT $(cat /run/target.pid); aoe-interfaces eth1'
for host in $hosts; do wait_for 60 reports "$host" '1 2'; done
on node3 'vg-tool lvcreate -y -n odd -L 4M vg /dev/vdc'
