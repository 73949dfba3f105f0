#!/bin/sh
# A domain whose guest mirrors its disk over two hosts never starts from the half that missed something, whatever fails.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 2
give_programs node1 node2
domain=web
clues() {
    [ "$status" != 0 ] || return 0
    for host in node1 node2; do
        on "$host" "tail -n 30 /run/vg-keeper.log; xen-domctl copies; dmsetup table; dmsetup status; aoe-stat; cluster-stat; xl list
            tail -n 5 /var/log/xen/console/guest-*.log"
    done
}
cleanup clues

# boots NODE: its power is on again, and it is a member.
boots() {
    "$LAB" start "$1"
    daemon "$1" cluster-join cluster-join
    on "$1" 'modprobe aoe aoe_deadsecs=8 && aoe-interfaces eth1'
    daemon "$1" vg-keeper vg-keeper
    await "$1" 60 cluster-stat
}
# acknowledge NODE OTHER: a person on that node says that the other one is off.
acknowledge() { await "$1" 60 "cluster-fence --ack $2 --yes"; }

a_cluster node1 node2
a_mirror_group
a_domain $domain
for node in node1 node2; do
    daemon "$node" vg-keeper vg-keeper
done
on node1 "xen-domctl create $domain"
writes node1 $domain
equal 'current copies' "$(copies node2 $domain)" 'vg/m0 vg/m1 '

echo 'the storage cable is out for longer than the driver waits: the guest is told nothing, and goes on with both halves'
"$LAB" cut node1 eth1
await node1 60 "dmsetup status vg-m1 | grep -q ' F '"
held=$(last node1 $domain)
# Until the driver gave the disk up, the guest waited for it. Now only the gate keeps the error away.
await node1 30 'cluster-stat | grep -q "lost"'
equal 'the last record while the half is silent' "$(last node1 $domain)" "$held"
"$LAB" join node1 eth1
writes node1 $domain
! on node1 "grep 'Disk failure' /var/log/xen/console/guest-$domain.log" || fail 'a half is lost'
await node1 60 cluster-stat
equal 'current copies' "$(copies node1 $domain)" 'vg/m0 vg/m1 '

echo 'the host is lost while its cable is out: the other one has every record that was acknowledged'
"$LAB" cut node1 eth1
await node1 60 "dmsetup status vg-m1 | grep -q ' F '"
acknowledged=$(last node1 $domain)
"$LAB" kill node1
acknowledge node2 node1
await node2 60 "xen-domctl create $domain"
writes node2 $domain
equal 'current copies' "$(copies node2 $domain)" 'vg/m1 '
[ "$(on node2 "sed -n 's/.*record \([0-9]*\) .*/\1/p' /var/log/xen/console/guest-$domain.log | head -n 1")" -gt "$acknowledged" ] ||
    fail "record $acknowledged was acknowledged and is lost"

echo 'the host returns: its half is filled again, and counts'
"$LAB" join node1 eth1
boots node1
exports node1
wait_for 180 current node2 $domain 'vg/m0 vg/m1 '
writes node2 $domain

echo 'a half that missed something is not started, unless a person says so'
"$LAB" kill node1
acknowledge node2 node1
wait_for 60 current node2 $domain 'vg/m1 '
writes node2 $domain
boots node1
"$LAB" kill node2
acknowledge node1 node2
await node1 60 "! xen-domctl create $domain 2>/run/refused && grep -q 'newest copy' /run/refused"
on node1 "grep -q 'the newest copy of its data is on vg/m1' /run/refused" || fail "$(on node1 'cat /run/refused')"
on node1 "xen-domctl create $domain --accept-stale 'node2 burnt'"
writes node1 $domain
equal 'current copies' "$(copies node1 $domain)" 'vg/m0 '

echo 'halves that both ran alone are joined only when a person gives one up'
boots node2
exports node2
await node1 60 'grep -q "has run alone" /run/vg-keeper.log'
equal 'current copies' "$(copies node1 $domain)" 'vg/m0 '
# vg-keeper may be at work on the domain.
await node1 60 "xen-domctl heal $domain --overwrite vg/m1"
wait_for 180 current node1 $domain 'vg/m0 vg/m1 '
writes node1 $domain
