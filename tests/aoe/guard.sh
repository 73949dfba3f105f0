#!/bin/sh
# aoe-boot --guard on a host with one card: a guest speaks as no node, and neither sends nor sees the storage's traffic. The
# hosts still do, and so does the guest all that is honest.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/guarded.sh"
requires nft python3 aoe-vblade aoe-stat cluster-conf
for name in host other guest; do netns $name; done
in_ns host nft add table bridge fivenines 2>/dev/null || skip 'needs nftables for bridges'
veth host other
net() { ip -n "$(ns host)" "$@"; }
net link add xenbr0 address 02:00:00:00:00:01 up type bridge
net link set eth1 master xenbr0
# plugs_guest PORT [ADDRESS]: with vifname= a guest's port has any name.
plugs_guest() {
    [ -z "${port-}" ] || net link delete "$port"
    port=$1
    net link add "$port" address "${2:-fe:ff:ff:ff:ff:ff}" up master xenbr0 type veth peer name eth1 netns "$(ns guest)"
    ip -n "$(ns guest)" link set eth1 up
    wait_for 5 sh -c "bridge -n '$(ns host)' link show dev $port | grep forwarding"
}
plugs_guest web
truncate -s 1M "$tmp/own" "$tmp/remote"
start own.log ip netns exec "$(ns host)" aoe-vblade 0 1 xenbr0 "$tmp/own"
start remote.log ip netns exec "$(ns other)" aoe-vblade 0 2 eth1 "$tmp/remote"
touch "$tmp/transport" "$tmp/aoe-guard"
has_nodes() {
    echo "<cluster name='c' config_version='1'><clusternodes><clusternode name='192.0.2.1' nodeid='1'/>
        <clusternode name='$1' nodeid='2' witness='1'><altname name='2001:db8::2'/></clusternode></clusternodes></cluster>" >"$tmp/cluster.conf"
    node=$1
}
has_nodes 192.0.2.2

card() { if [ "$1" = host ]; then echo xenbr0; else echo eth1; fi; }
passing() {
    python3 "$top/tests/lib/python/guarded_frames.py" "$(ns "$1")" "$(card "$1")" "$(ns "$2")" "$(card "$2")" "$node" 2001:db8::2 "${3-}"
}
passes() { passing guest other "$1" | grep .; }
is_stopped() { ! passes "$1"; }
sees() { [ "$(in_ns "$1" aoe-stat --interface "$(card "$1")" --timeout 0.3 | awk '{ print $1 }' | xargs)" = "$2" ]; }
is_guarded() {
    guards_all other && guards_all host
    equal 'AoE from the host to the guest' "$(passing host guest aoe | xargs)" ''
    arrive other host "$everything"
    sees guest '' || fail 'the guest sees a disk'
    wait_for 5 sees other e0.1
    wait_for 5 sees host e0.2
}
guard() {
    start guard.log env GUARD_FILE="$tmp/aoe-guard" CLUSTER_CONF="$tmp/cluster.conf" \
        ip netns exec "$(ns host)" "$top/scripts/sbin/aoe-boot" --guard
    guard=$pid
    wait_for 5 in_ns host nft list table bridge fivenines_held
}

echo 'without the guard, a guest reaches all disks'
wait_for 5 sees guest 'e0.1 e0.2'
arrive guest other "$everything"

echo "with it none, also after a firewall's reload"
guard
in_ns host nft flush ruleset
is_guarded

echo 'it follows new ports and cluster.conf'
plugs_guest db
wait_for 5 is_stopped as-node-arp
has_nodes 192.0.2.9
wait_for 10 is_stopped as-node-arp
node=192.0.2.2 passes as-node-arp >/dev/null || fail 'a former address of a node stays forbidden'
node=192.0.2.9

echo "a trusted guest may do anything, and a port that is not a guest's may speak as a node"
plugs_guest trusted-gw
arrive guest other "$everything"
plugs_guest uplink 02:00:00:00:00:07
wait_for 5 passes aoe
arrive guest other "$everything"

plugs_guest vif8.0

echo 'with a storage network apart, guests may have AoE and NVMe/TCP among themselves'
echo 'storage apart' >"$tmp/aoe-guard"
wait_for 10 passes aoe
arrive guest other "$honest $(with_tags '0 1 2' aoe call call6 data to-node)"

echo 'the rules hold while the guard is dead'
: >"$tmp/aoe-guard"
end "$guard"
guard
end "$guard"
is_guarded
