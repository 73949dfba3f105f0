#!/bin/sh
# After a start on another host a guest has the same Ethernet address, and a real switch sends its traffic there before
# the guest has said anything.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
requires bridge

netns switch
ip -n "$(ns switch)" link add br0 up type bridge
for host in a b; do
    ip -n "$(ns $host)" link add xenbr0 up type bridge
    ip link add name eth0 netns "$(ns $host)" type veth peer name "to-$host" netns "$(ns switch)"
    ip -n "$(ns $host)" link set eth0 master xenbr0 up
    ip -n "$(ns switch)" link set "to-$host" master br0 up
done
is_up() { ip -n "$(ns "$1")" link show xenbr0 | grep 'state UP' && in_ns switch bridge link show dev "to-$1" | grep forwarding; }
for host in a b; do wait_for 10 is_up $host; done
mac_on() { awk '$1 == "nic" { print $3 }' "$tmp/$1"/xl/devices-*; }
# port NAMESPACE: the port at which its bridge knows the guest.
port() { in_ns "$1" bridge fdb show | awk -v mac="$mac" '$1 == mac { print $3 }'; }
knows() { [ "$(port "$1")" = "$2" ]; }

guest web "vif = [ 'bridge=xenbr0' ]" phy:vg/spare,xvda,w
at a xen-domctl create "$tmp/web.cfg"
mac=$(mac_on a)
wait_for 5 knows switch to-a
wait_for 5 knows b eth0
at a xen-domctl destroy web
at b xen-domctl create "$tmp/web.cfg"
equal 'its address' "$(mac_on b)" "$mac"
wait_for 5 knows switch to-b
equal "its port on the new host's bridge" "$(port b)" ''

echo "a zombie of its earlier run keeps it neither from a start nor from a move"
sed 's/-b----/--pscd/' "$tmp/b/xl/domains/web" >"$tmp/b/xl/domains/(null)"
rm "$tmp/b/xl/domains/web"
at b xen-domctl create "$tmp/web.cfg"
start_receive a
at b xen-domctl migrate web "$(address a)"

echo "a guest's MTU must fit its next host, and does not lower that of the bridge"
at a xen-domctl destroy web
ip -n "$(ns a)" link set eth0 mtu 9000
guest web "vif = [ 'bridge=xenbr0, mtu=4000' ]" phy:vg/spare,xvda,w
at a xen-domctl create "$tmp/web.cfg"
ip -n "$(ns a)" link add vif1.0 mtu 4000 master xenbr0 type veth
equal 'its MTU' "$(ip -n "$(ns a)" -j link show xenbr0 | jq '.[0].mtu')" 9000
start_receive b
fails 1 at a xen-domctl migrate web "$(address b)"
says 'MTU 4000 on xenbr0'
