#!/bin/sh
# One cable joins two hosts, and their witness is on the second network. It votes for a host that has lost its first address.
# lab/cable has the real network managers and cluster-setup.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires jq
states_in_memory
first=10.77.0 second=10.78.0 net=10.77.0
conf 3
sed -i -E "s|nodeid=\"([12])\">|&<altname name=\"$second.\1\"/>|; s|\"$first.3\"|\"$second.3\" witness=\"1\"|" "$tmp/cluster.conf"
netns switch
in_ns switch ip link add br0 up type bridge
for number in 1 2 3; do
    netns $number
    in_ns switch ip link add port$number up master br0 type veth peer name eth0 netns "$(ns $number)"
    in_ns $number sh -ec "ip address add $second.$number/24 dev eth0; ip link set eth0 up"
    cp "$tmp/cluster.conf" "$tmp/$number.conf"
done
veth 1 2
for number in 1 2; do
    in_ns $number ip address add $first.$number/24 dev eth1
    in_ns 3 ip route add $first.$number via $second.$number
    join $number ip netns exec "$(ns $number)"
done
net=$second
join 3 ip netns exec "$(ns 3)"
net=$first
quorate 1 2 3

finds() { [ "$(cluster-stat --socket "$tmp/$1.sock" --check --json | jq -r '.findings[].cause')" = "$2" ]; }
has_links() { [ "$(cluster-stat --socket "$tmp/$1.sock" --json | jq -r '.members[].links[]? | select(.up).address' | xargs)" = "$2" ]; }

echo 'routes to the first addresses are a finding, until the witness has altnet'
for number in 1 2; do wait_for 5 finds $number "detour $second.3"; done
sed 's/witness="1"/& altnet="1"/; s/config_version="1"/config_version="2"/' "$tmp/cluster.conf" >"$tmp/new.conf"
cluster-conf --socket "$tmp/1.sock" update "$tmp/new.conf"
for number in 1 2; do in_ns 3 ip route delete $first.$number; done
wait_for 5 has_links 3 "$second.1:$port $second.2:$port"
for number in 1 2 3; do wait_for 5 finds $number ''; done

echo 'a host dies, and the other one loses its address with the carrier'
down 2
in_ns 1 ip address flush eth1
wait_for 5 has_links 1 "$second.3:$port"
wait_for 5 lock 1 web -- true

echo 'its daemon starts without that address, and uses it when it is back'
down 1
join 1 ip netns exec "$(ns 1)"
wait_for 5 lock 1 web -- true
in_ns 1 ip address add $first.1/24 dev eth1
join 2 ip netns exec "$(ns 2)"
wait_for 5 has_links 2 "$first.1:$port $second.1:$port $second.3:$port"
wait_for 5 in_ns 1 sh -c "ss -Htn state established src $first.1:$port | grep ."
