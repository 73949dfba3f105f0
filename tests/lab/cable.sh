#!/bin/sh
# One cable joins two hosts, and the witness is in the office network. Its vote outlasts a host's death and a flap of its own
# link: in a new cluster with ifupdown, and in one with the files of 0.5.0, systemd-networkd and a witness with DHCP.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/containers.sh"
. "$top/tests/lib/fresh-hosts.sh"
requires busybox nft /lib/systemd/systemd-networkd
for n in 1 2 4 5; do a_disk $n; done

# three HOST HOST WITNESS
three() {
    for node; do a_fresh_host "$node" && on "$node" 'ip link delete eth1'; done
    ip link add eth1 netns "$(ns "$1")" type veth peer name eth1 netns "$(ns "$2")"
}
restarts() {
    on "$1" 'systemctl restart cluster-join'
    wait_for 20 has_votes "$1" 3
}
has_votes() { on "$1" "cluster-stat --json | jq -e '.quorate and .votes == $2'"; }
has_address() { on "$1" "ip -4 address show $2 | grep inet"; }
lacks_address() { ! has_address "$@"; }
port() { ip -n "$(ns switch)" link set "$1eth0" "$2"; }
findings() { on "$1" 'cluster-stat --check --json' | jq -r ".findings[] | select(.kind == \"network\") | .$2"; }
is_content() { [ -z "$(findings "$1" cause)" ] && on "$1" 'cluster-stat --json | jq -e "all(.members[].links[]?; .up)"'; }
networkd() { on "$1" "printf '%s\n' [Match] Name=$2 [Network] $3 >/etc/systemd/network/10-$2.network; systemctl start systemd-networkd"; }

is_lost() { [ "$(state_of "$2" "$1")" = lost ] && has_votes "$1" 2; }

# survives HOST VICTIM WITNESS has_address|lacks_address: the last is about the host's storage card while the victim is off.
survives() {
    on "$1" "clvm-lock take --host D_$1" >/dev/null
    port "$2" down
    on "$2" 'ip link set eth1 down'
    wait_for 10 "$4" "$1" eth1
    wait_for 10 is_lost "$1" "$2"
    on "$1" 'clvm-lock other -- true'
    on "$1" 'systemctl restart cluster-join'
    wait_for 10 is_lost "$1" "$2"
    ! on "$1" 'journalctl -u cluster-join' | grep 'is sealed\|cannot be sealed' || fail "$1 has lost its guests"
    port "$2" up
    on "$2" 'ip link set eth1 up'
    for node in "$1" "$2" "$3"; do wait_for 20 is_content "$node"; done
}

echo 'a cluster with the files that version 0.5.0 wrote'
three node1 node2 node3
for n in 1 2; do networkd node$n eth1 Address=10.7.7.$n/24; done
ip -n "$(ns switch)" address add 192.0.2.254/24 dev eth0
printf '%s\n' 'interface eth0' 'start 192.0.2.3' 'end 192.0.2.3' 'max_leases 1' 'option subnet 255.255.255.0' \
    "lease_file $tmp/leases" "pidfile $tmp/dhcp.pid" >"$tmp/dhcp.conf"
: >"$tmp/leases"
start dhcp.log ip netns exec "$(ns switch)" busybox udhcpd -f "$tmp/dhcp.conf"
on node3 'ip address flush eth0'
networkd node3 eth0 DHCP=ipv4
wait_for 20 has_address node3 eth0
wait_for 20 on node1 'ping -c 1 -W 1 10.7.7.2'
says 0 'node3: reach node2 at 192.0.2.2 instead' 'create --write --transport aoe --network eth1 node1:/dev/sd1 node2:/dev/sd2 --witness node3'
# The witness had no altnet. It knew the hosts by their storage addresses, and had a route to each over the host's other address.
for n in 1 2; do
    on node3 "ip route replace 10.7.7.$n via 192.0.2.$n; sed -i '/[[:space:]]node$n\$/s/^[0-9.]*/10.7.7.$n/' /etc/hosts"
done
next=$(on node1 'cluster-stat --json' | jq '.config_version + 1')
on node1 "cluster-conf show | sed 's/ altnet=\"1\"//; s/config_version=\"[0-9]*\"/config_version=\"$next\"/' | cluster-conf update -"
for n in 3 2 1; do restarts node$n; done

echo 'a host has a finding, whose command changes nothing behind a firewall'
has_finding() { [ "$(findings node1 cause)" = 'detour node3' ]; }
wait_for 10 has_finding
advice=$(findings node1 command)
on node3 'nft "table ip old { chain in { type filter hook input priority 0; ip saddr 192.0.2.2 tcp dport 5405 reject; }; }"'
says 1 'TCP port 5405 of 192.0.2.3 cannot be reached' "${advice#cluster-setup }"
has_finding || fail 'the finding is gone'
on node3 'nft delete table ip old'

echo 'the command mends the cluster'
on node1 "$advice"
says 0 'There is nothing to do' "${advice#cluster-setup }"
for n in 1 2 3; do wait_for 10 is_content node$n; done
survives node1 node2 node3 lacks_address

echo "the witness's link flaps, which takes its routes"
port node3 down
wait_for 10 lacks_address node3 eth0
equal 'its routes' "$(on node3 'ip route show root 10.7.7.0/24')" ''
wait_for 10 is_lost node1 node3
port node3 up
for n in 1 2 3; do wait_for 20 is_content node$n; done
survives node2 node1 node3 lacks_address

echo 'a host without its storage address seals itself while the witness is away too, and opens again'
port node1 down
on node1 'ip link set eth1 down'
wait_for 10 lacks_address node2 eth1
port node3 down
wait_for 20 on node2 'journalctl -u cluster-join | grep "this host is sealed"'
port node3 up
wait_for 20 on node2 'journalctl -u cluster-join | grep "is not sealed"'
for n in 1 2 3; do port node$n down; done

echo 'a new cluster with ifupdown'
three node4 node5 node6
# Each host sees all disks.
for n in 1 2; do on node4 "dd if=/dev/zero of=/dev/sd$n bs=1M count=1 oflag=direct status=none"; done
on node4 'cluster-setup create --write --transport aoe --network eth1 node4:/dev/sd4 node5:/dev/sd5 --witness node6'
for n in 4 5 6; do wait_for 10 is_content node$n; done
equal "the witness's routes" "$(on node6 'ip route show root 10.0.0.0/8; ls /etc/network/if-up.d')" ''
equal 'its ssh, and its view of cluster.conf' "$(on node6 'ssh node5 uname -n; cluster-conf check >/dev/null 2>&1; echo $?' | xargs)" 'node5 0'
survives node4 node5 node6 has_address
