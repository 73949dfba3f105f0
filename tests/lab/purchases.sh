#!/bin/sh
# Three ordinary purchases, on containers: each gets a guest that survives its host, or the first command refuses it and
# names the remedy. This kernel need not have bonds, VLANs or device-mapper. So a macvlan stands for a VLAN on a bond, and
# the guests have no disk.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/containers.sh"
. "$top/tests/lib/fresh-hosts.sh"
. "$top/tests/lib/proofs.sh"
requires nft
between_looks=0.5
stand_in aoe-stat '[ $# != 0 ] || set -- --interface "$(cut -d " " -f 3 /etc/cluster/exports | head -n 1)" --timeout 0.2
    exec /usr/sbin/aoe-stat "$@"'
stand_in uname '[ "$1" != -v ] || [ ! -e /run/old-kernel ] || exec echo "#1 SMP Debian 6.1.76-1 (2024-02-01)"; exec /usr/bin/uname "$@"'
stand_in lsblk '[ "$2" != TYPE ] || [ ! -e /run/is-volume ] || exec echo lvm; exec /usr/bin/lsblk "$@"'
# A switch that is on until the file /mnt/off-PORT exists, and does not answer once /mnt/unplugged-PORT does.
stand_in fence_idrac 'input=$(cat); port=$(echo "$input" | sed -n "s/^port=//p")
    case $input$* in *metadata*) exec echo "<resource-agent name=\"fence_idrac\"><parameters><parameter name=\"action\"/><parameter name=\"port\"/>
        </parameters><actions><action name=\"off\"/><action name=\"on\"/><action name=\"status\"/></actions></resource-agent>" ;; esac
    [ ! -e "/mnt/unplugged-$port" ] || { sleep 20; exit 1; }
    case $input in *action=status*) [ ! -e "/mnt/off-$port" ] || exit 2 ;; *) : >"/mnt/off-$port" ;; esac'
ln -s ../local/sbin/fence_idrac "$common/usr/sbin/"
switch() { ip -n "$(ns switch)" "$@"; }
hosts_are() {
    hosts=$* first=$1
    for host in $hosts; do a_fresh_host "$host"; done
    # The next purchase must not see these disks.
    links='' binds=''
}
# on_all COMMAND: $n is the host's number.
on_all() { for host in $hosts; do on "$host" "n=${host#node}; $1"; done; }
said() { grep -qF -- "$1" "$tmp/out" "$tmp/err" || fail "not said: $1: $(cat "$tmp/out" "$tmp/err")"; }
sets_up() { fails 0 on "$first" "cluster-setup $* --write"; }
files() { find "$tmp"/layers/node?.upper/etc -type f -exec cksum {} + | sort; }
# refused ARGUMENTS REMEDY: before anything is written.
refused() {
    before=$(files)
    fails 1 on "$first" "cluster-setup $1 --write"
    said "$2"
    equal 'the files' "$(files)" "$before"
}
warns() { on "$first" 'cluster-stat --check || :' | grep -F -- "$1"; }
knows_address() { on "$first" "cluster-stat keys xen/host/$1" | grep -F "$2"; }
runs_on() { on "$1" 'xl list' | grep '^web '; }
# a_guest_on HOST
a_guest_on() {
    on_all 'mkdir -p /etc/xen; : >/etc/xen/kernel; printf "name = \"web\"\nkernel = \"/etc/xen/kernel\"\nmemory = 64\n" >/etc/xen/web.cfg'
    on "$1" 'xen-domctl create web && xen-domctl enroll web'
}
pull_plug() {
    : >"$tmp/shared/unplugged-$1"
    for port in $(switch -j link | jq -r ".[].ifname" | grep "^$1"); do switch link set "$port" down; done
    pgrep -P "$(cat "$tmp/$1.pid")" | xargs -r kill -KILL
}
# survives HOST OTHER...: then all are switched off.
survives() {
    lost=$1 began=$(date +%s)
    shift
    pull_plug "$lost"
    is_back() { for host in "$@"; do ! runs_on "$host" || return 0; done && return 1; }
    wait_for 20 is_back "$@"
    took=$(($(date +%s) - began))
    [ $((took >= 16 && took <= 45)) = 1 ] || fail "web is back after $took s, and the README says 20 to 40"
    for host in $hosts; do [ "$host" = "$lost" ] || pull_plug "$host"; done
}

echo 'used servers: a VLAN with jumbo frames, IPMI, and a disk with large sectors'
for name in 1 2 3; do a_disk $name; done
a_disk big --sector-size 4096
hosts_are node1 node2 node3
on_all 'ip link set eth1 mtu 9000 up; ip link add san link eth1 address 02:00:00:00:00:0$n up type macvlan
    ip address add 10.0.0.$n/24 dev san'
create='create --transport aoe --network san node1:/dev/sd1 node2:/dev/sd2'
refused "$create node3:/dev/sdbig" 'sg_format --format --size=512 /dev/loop'
create="$create node3:/dev/sd3"
refused "$create" 'ip link set san mtu 1500'
for host in $hosts; do switch link set "${host}eth1" mtu 9000; done
firewall() { on node3 "nft 'flush ruleset; table inet own { chain in { type filter hook input priority 0; $1; }; }'"; }
firewall 'tcp dport 8002 drop'
refused "$create" 'TCP port 8002 of 10.0.0.3 cannot be reached'
firewall 'tcp dport 8002 reject with tcp reset; tcp dport 8003 drop'
fails 1 on node1 "cluster-setup $create --write"
said 'node1: TCP port 8003 of 10.0.0.3 cannot be reached: a firewall blocks it; only xen-standby needs it'
said 'a firewall rejects it'
firewall accept
sets_up "$create"
said 'try the port for migrations'
for host in $hosts; do sets_up "fence $host idrac port=$host"; done
said 'a lost host is fenced by its watchdog'
warns 'has not been seen to reset node1'
on node1 "$vouches_for_devices"
sets_up 'fence node3 idrac port=node3'
said 'by its fence device, or else fenced by its watchdog'
wait_for 10 knows_address node2 020000000002
a_guest_on node3

echo "a second card with the guests' bridge is plugged into the storage network"
switch link add node1more up master eth1 type veth peer name eth2 netns "$(ns node1)"
on node1 'ip link add xenbr1 up type bridge; ip link set eth2 master xenbr1 up'
fails 1 on node1 'node-setup --check'
said 'FIX   guests on xenbr1 can read and write all disks'
said 'ok    domains can move to node2'
switch link del node1more

echo 'a link that is down for six seconds cuts no power'
for card in eth0 eth1; do switch link set "node3$card" down; done
sleep 6
for card in eth0 eth1; do switch link set "node3$card" up; done
on node3 'clvm-lock -w 30 again -- true'
equal 'the fencings' "$(on node1 'cluster-fence history'; find "$tmp/shared" -name 'off-*')" ''

echo 'the trials go on'
switch link set node2eth1 mtu 1500
firewall 'tcp dport 8002 drop'
on node1 'systemctl restart xen-keeper'
wait_for 30 warns 'on node1, packets of 9000 bytes do not reach 10.0.0.2, but those of 1500 do'
warns 'on node1, TCP port 8002 of 10.0.0.3 cannot be reached'
switch link set node2eth1 mtu 9000
firewall accept
survives node3 node1 node2

echo 'mini PCs: one card, and a volume of the system as the spare disk'
for name in 4 5 6; do a_disk $name; done
hosts_are node4 node5 node6
on_all 'ip address flush dev eth0; ip link del eth1; ip link add xenbr0 address 02:00:00:00:00:0$n up type bridge
    ip link set eth0 master xenbr0; ip address add 192.0.2.$n/24 dev xenbr0'
disks='node4:/dev/sd4 node5:/dev/sd5 node6:/dev/sd6'
on node5 ': >/run/is-volume'
refused "create --transport aoe --network xenbr0 $disks" 'node5: /dev/sd5: is no volume of a local group'
on node5 'mv /run/is-volume /run/old-kernel'
refused "create --transport aoe --network xenbr0 $disks" 'apt-get install linux-image-amd64'
on node5 'rm /run/old-kernel'
refused "create --transport aoe --network eth0 $disks" 'name xenbr0'
sets_up "create --transport aoe --network xenbr0 $disks"
wait_for 10 knows_address node5 020000000005
netns guest
ip -n "$(ns node4)" link add vif1.0 up master xenbr0 type veth peer name eth0 netns "$(ns guest)"
ip -n "$(ns guest)" link set eth0 up
seen() { in_ns guest aoe-stat --interface eth0 --timeout 1 | awk '{ print $1 }' | xargs; }
on node4 'nft flush ruleset'
equal 'what a guest sees' "$(seen)" ''
on node4 'systemctl stop aoe-guard; rm /etc/cluster/aoe-guard'
equal 'what it sees without the guard' "$(seen)" 'e0.1 e0.2 e0.3'
fails 1 on node4 'node-setup --check'
said 'FIX   guests on xenbr0 can read and write all disks'
on node4 "$(sed -n '/^FIX   guests/ { n; s/.*nftables;//p }' "$tmp/out")"
equal 'what it sees after the advice' "$(seen)" ''
a_guest_on node6
survives node6 node4 node5

echo 'a rented pair with IPMI, on a VLAN of MTU 1400, and a witness with DHCP behind a router'
for name in 7 8; do a_disk $name; done
hosts_are node7 node8 node9
for host in node7 node8; do on $host "ip link set eth1 mtu 1400 up; ip address add 10.0.1.${host#node}/24 dev eth1"; done
sets_up 'create --transport aoe --network eth1 node7:/dev/sd7 node8:/dev/sd8'
# This switch would fail a trial, and no host begins its own.
for host in node7 node8; do fails 0 on $host "cluster-setup fence --write $host idrac port=$host"; done
said 'IPMI loses power with its host'
on node7 "$vouches_for_devices"
switch link set node9eth0 nomaster
switch address add 198.51.100.1/24 dev node9eth0
switch address add 192.0.2.254/24 dev eth0
in_ns switch sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0
on node9 'ip link del eth1; ip address flush dev eth0; ip address add 198.51.100.9/24 dev eth0 valid_lft 3600 preferred_lft 3600
    ip route add default via 198.51.100.1'
for host in node7 node8; do on $host 'sed -i "s/.* node9/198.51.100.9 node9/" /etc/hosts'; done
# With this route on node8 too, the witness would use the hosts' second addresses.
on node7 'ip route add default via 192.0.2.254'
refused 'add --witness node9' 'both need a route to the other'
switch address add 10.0.1.1/24 dev eth1
for host in node7 node8; do on $host 'ip route add 198.51.100.0/24 via 10.0.1.1'; done
sets_up 'add --witness node9'
said 'node9 has 198.51.100.9 by DHCP'
said 'or else fenced by its watchdog'
sets_up 'add --witness node9'
said 'There is nothing to do'
a_guest_on node8
survives node8 node7
