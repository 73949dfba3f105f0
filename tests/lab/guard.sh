#!/bin/sh
# aoe-boot --guard on the hosts' kernel, with real NVMe/TCP. node1 has one card, in a bridge. This machine is a guest there, and
# takes the address of node2. A user without privileges gets to no target either. No Xen.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
. "$top/tests/lib/guarded.sh"
requires python3 tcpdump ping
transport=nvme fencing=watchdog

# Before its daemons start, the cable of node1's eth0 becomes that of a guest's port.
joins() {
    # With that cable, another host would answer node1's ARP twice, once over a way that takes no jumbo frames.
    [ "$1" = node1 ] || "$LAB" cut "$1" eth0
    [ "$1" != node1 ] || on node1 'ip() { "$(which ip)" "$@"; }; set -e
        ip link set eth0 nomaster down; ip link set eth0 name vif1.0; ip address flush dev xenbr0; ip address flush dev eth1
        ip link set xenbr0 address $(cat /sys/class/net/eth1/address); ip link set eth1 master xenbr0
        ip link set vif1.0 master xenbr0 up; ip link set xenbr0 mtu 9000; ip address add 10.0.0.1/24 dev xenbr0' </dev/null
    on "$1" 'modprobe aoe aoe_iflist=eth1; modprobe i6300esb'
    daemon "$1" cluster-join cluster-join
    daemon "$1" target "$(target_of "$1" "${1#node}")"
}
flawed_hosts
netns guest
"$LAB" net ip link add guest up master public type veth peer name eth1 netns "$(ns guest)"
ip -n "$(ns guest)" link set eth1 up
passing() {
    place() { if [ "$1" = guest ]; then echo "$(ns guest) eth1"; else echo "$("$LAB" netns) storage"; fi; }
    # shellcheck disable=SC2046 # a namespace and a card
    python3 "$top/tests/lib/python/guarded_frames.py" $(place "$1") $(place "$2") 10.0.0.9 2001:db8::2 "${3-}"
}
equal 'frames of an honest guest that pass without the guard' "$(passing guest other honest | wc -w)" 20

# The frames speak as a further node, because those that pass would confuse a real one.
tar -C "$top/scripts/sbin" -c aoe-boot | on node1 'tar -C /opt/fivenines -x; touch /etc/cluster/aoe-guard
    sed "s|</clusternodes>|<clusternode name=\"10.0.0.9\" nodeid=\"9\"><altname name=\"2001:db8::2\"/></clusternode>&|" \
        /etc/cluster/cluster.conf >/run/guarded.conf'
# The sh of these hosts would run busybox's ip.
daemon node1 guard env CLUSTER_CONF=/run/guarded.conf bash /opt/fivenines/aoe-boot --guard
await node1 30 'nft list table bridge fivenines_held'
guards_all other

echo 'a guest with the address of node2 costs nothing'
a_volume data node1 node2
on node1 'mkfs.ext4 -q /dev/vg/data'
a_guest db data
begins_to_write node1 db
on node2 'clvm-lock take --host D_other >/dev/null'
ip -n "$(ns guest)" address add 10.0.0.2/24 dev eth1
start heard.log ip netns exec "$(ns guest)" tcpdump -nlqi eth1 'tcp port 4420'
wait_for 5 grep listening "$tmp/heard.log"
# That is longer than the token, the grace and the watchdog's timeout together.
in_ns guest timeout --preserve-status -s INT 45 ping -q 10.0.0.1 >/dev/null && fail 'node1 has answered it'
equal 'segments of the storage that it has heard' "$(grep -c ' > ' "$tmp/heard.log")" 0
! on node1 'cluster-stat log' | grep -w lost || fail 'a node was lost'
goes_on db
equal 'the legs' "$(homes node1 data)" 'node1 node2'

echo 'only root reaches the target of another host, which has no queue to spare'
call='socat -u /dev/null TCP:10.0.0.2:4420,connect-timeout=3'
on node1 "$call"
fails 1 on node1 "$(on node1 'which nsenter') --uts=/proc/1/ns/uts -S 65534 -G 65534 $call"
says 'timed out'
queues=$(on node1 'cat /sys/class/nvme/*/queue_count | sort -u')
equal 'the most queues' "$(on node2 'cat /sys/kernel/config/nvmet/subsystems/*+node1+*/attr_qid_max')" $((queues - 1))

on node1 'kill $(cat /run/db.pid)'
await node1 30 "records check --upto $(acknowledged db) /run/guests/db/records && xen-domctl shutdown db"
