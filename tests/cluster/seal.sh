#!/bin/sh
# Hosts without a majority seal themselves with real filters, and are not reset. One that was fenced meanwhile is.
# Slow.
# shellcheck disable=SC2016 # commands for other shells
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires python3 setsid tc jq

net=10.77.0
conf 3
states_in_memory
sed -i 's|<clusternodes>|<watchdog device="/proc/self/fd/9" timeout="8" quorum_grace="1"/>&|' "$tmp/cluster.conf"
# Node 1 has its address on a bridge, as a host with guests does.
netns switch
in_ns switch ip link add br0 up type bridge
for number in 1 2 3; do
    netns $number
    in_ns $number ip link add eth1 up type veth peer name port$number netns "$(ns switch)"
    in_ns switch ip link set port$number master br0 up
done
in_ns 1 sh -ec "ip link add xenbr0 up type bridge; ip link set eth1 master xenbr0; ip address add $net.1/24 dev xenbr0
    ip address add fd77::1/64 dev xenbr0 nodad"
for number in 2 3; do in_ns $number ip address add $net.$number/24 dev eth1; done

# The hook finds no disks of this machine.
mkdir -p "$tmp/bin" "$tmp/sys/class/fc_host/host0"
printf '#!/bin/sh\nchrt -p $$ >>%s\n' "$tmp/priority" >"$tmp/bin/lsblk"
printf '#!/bin/sh\necho >>"${CLUSTER_SOCKET:-%s}.inquiries"; exec %s "$@"\n' "$tmp/test" "$(command -v jq)" >"$tmp/bin/jq"
chmod +x "$tmp"/bin/*
export sysfs_dir="$tmp/sys" PATH="$tmp/bin:$PATH"
enter() {
    start "join$1.log" env CLUSTER_SOCKET="$tmp/$1.sock" ip netns exec "$(ns "$1")" setsid cluster-join --conf "$tmp/cluster.conf" \
        --node "$net.$1" --state "$tmp/state$1" --socket "$tmp/$1.sock" --key "$tmp/key" --seal "$top/scripts/dist/seal" 9<>"$tmp/dog$1"
    echo "$pid" >"$tmp/$1.pid"
}
for number in 1 2 3; do
    mkfifo "$tmp/dog$number"
    start "dog$number.log" python3 "$top/tests/lib/python/dog.py" "$tmp/dog$number" "$tmp/$number.pid" "$tmp/fed$number" 8
    enter $number
done
quorate 1 2 3
takes() { ctl "$1" "{\"id\":1,\"op\":\"lock\",\"resource\":\"$2\",\"mode\":\"EX\",\"sticky\":true}" | grep -q '"granted"'; }
takes 1 D_web
takes 2 D_db

ports() { for number in $2; do in_ns switch ip link set "port$number" "$1"; done; }
said() { wait_for 20 grep -q "$2" "$tmp/join$1.log"; }
is_open() { [ -z "$(in_ns "$1" tc filter show dev eth1 egress pref 1)$(in_ns "$1" tc filter show dev eth1 ingress pref 1)" ]; }
start switch.log ip netns exec "$(ns switch)" tail -f /dev/null && switch=$pid
leaving() { in_ns 1 python3 "$top/tests/lib/python/frames.py" xenbr0 port1 "$switch" source $net.1; }
arriving() { in_ns switch python3 "$top/tests/lib/python/frames.py" port1 xenbr0 "$(daemon 1)" destination $net.1; }
all='aoe short guest-arp guest-ssh guest-ssh6 ssh-out migration udp arp ssh6 ssh'
# The bridge's own firewall would drop the made-up packets.
in_ns 1 sh -c 'for file in /proc/sys/net/bridge/bridge-nf-call-*; do [ ! -e "$file" ] || echo 0 >"$file"; done'
equal 'what leaves an open host' "$(leaving)" "$all"
equal 'what reaches it' "$(arriving)" "$all"

echo 'the switch is off for longer than the watchdog waits'
in_ns switch ip link set br0 down
said 1 'this host is sealed' && said 2 'this host is sealed'
stat 1 | grep -q 'is sealed' || fail "$(stat 1)"
[ -s "$tmp/1.sock.prepared" ] || fail 'the seal was not prepared during the grace'
grep -q SCHED_RR "$tmp/priority" || ! chrt -r 1 true || fail 'a busy host would keep the hook waiting'
equal 'what leaves a sealed host' "$(leaving)" 'arp ssh6 ssh'
equal 'what reaches it' "$(arriving)" 'arp ssh6 ssh'
is_open 3 || fail 'a host that holds nothing is sealed'
feeds() { grep -c '^fed' "$tmp/fed1"; }
is_fed() { [ "$(feeds)" -ge "$1" ]; }
wait_for 20 is_fed $(($(feeds) + 3))
in_ns switch ip link set br0 up
for number in 1 2; do
    said $number 'is not sealed'
    is_open $number || fail "node $number has filters"
done
! grep '^reset' "$tmp/fed1" "$tmp/fed2" || fail 'a host was reset'
equal 'the holders' "$(cluster-stat --socket "$tmp/3.sock" locks | cut -f 1,3 | xargs)" "D_db $net.2 D_web $net.1"

echo 'what the hook refuses'
hook() { printf 'address %s:5405\n%s\n' $net.3 "${2-}" | in_ns 3 env CLUSTER_SOCKET="$tmp/3.sock" "$top/scripts/dist/seal" "$1"; }
refuses() {
    fails 1 hook "$2" "${3-}"
    grep -q "$1" "$tmp/err" || fail "$(cat "$tmp/err")"
}
refuses 'the lock nightly job' seal 'lock nightly job'
refuses 'owns the key dlm/' seal 'key dlm/spaces/gfs/3'
refuses 'share one machine' seal 'address 127.0.0.1:5405'
for folder in kernel/dlm/gfs bus/pci/drivers/pciback/0000:03:00.0 'block/etherd!e0.1/holders/md0'; do
    mkdir -p "$tmp/sys/$folder"
    refuses "${folder##*/}" seal
    rmdir "$tmp/sys/$folder"
done
in_ns 3 sh -ec 'tc qdisc delete dev eth1 clsact 2>/dev/null || :; tc qdisc add dev eth1 ingress'
refuses 'has the qdisc ingress' try
in_ns 3 tc qdisc delete dev eth1 ingress
in_ns 3 sh -ec 'tc qdisc replace dev eth1 clsact; tc filter add dev eth1 egress pref 1 bpf da bytecode "1,6 0 0 0"'
refuses 'another filter with pref 1' try
in_ns 3 tc filter delete dev eth1 egress pref 1
hook try
is_open 3 || fail 'a refusal or a try has left filters'
in_ns 3 ip tuntap add tun0 mode tun
in_ns 3 sh -ec 'ip link set tun0 up; ip route add 10.78.0.0/24 dev tun0'
for verb in seal try; do refuses 'through tun0' $verb 'address 10.78.0.2:5405'; done
in_ns 3 ip address change $net.3/24 dev eth1 valid_lft 600 preferred_lft 600
refuses DHCP seal
in_ns 3 ip address change $net.3/24 dev eth1 valid_lft forever preferred_lft forever
mkdir -p "$tmp/sys/block/etherd!e0.1/holders/dm-1/dm"
echo LVM-abc-path >"$tmp/sys/block/etherd!e0.1/holders/dm-1/dm/uuid"

echo 'each lock of our programs is accepted'
sources() { grep -rhoE --include '*.rs' --exclude 'tests.rs' "$1" "$top"/crates/vg-*/src "$top"/crates/xen-*/src "$top/crates/proto/src/records"; }
{
    sources '"[A-Z]_("|\{|global)' | tr -d '"{'
    for constant in ORDERS $(sources '(client\.lock(_sticky)?|try_lock)\((&mut cluster, )?[A-Z_]+,' | grep -oE '[A-Z][A-Z_]+'); do
        sources "const $constant: &str = .*" | cut -d '"' -f 2 | grep -v '^xen/'
    done
    printf '%064d\n' 0
} | sort -u >"$tmp/locks"
for name in V_ domu-backup xen-domctl-files; do grep -qx $name "$tmp/locks" || fail "the search has missed $name"; done
hook try "$(sed 's/^/lock /' "$tmp/locks")"
equal 'who owns keys; the engine must leave out all but those of GFS2' \
    "$(cd "$top/crates" && grep -rlE 'KeyOwner::(Host|Connection)' vg-*/src xen-*/src nvme-disks/src cluster-tools/src)" xen-standby/src/rest.rs

echo "a remote disk without a gate counts if a guest has it, and not below a snapshot's store"
volume=$tmp/sys/block/etherd!e0.1/holders/dm-2 disk=$tmp/sys/bus/xen-backend/devices/vbd-1-51712
mkdir -p "$volume/dm" "$volume/holders/dm-10" "$disk"
printf '#!/bin/sh\ncat "$0.kinds"\n' | install /dev/stdin "$tmp/bin/xenstore-list"
echo vbd >"$tmp/bin/xenstore-list.kinds"
echo LVM-abc >"$volume/dm/uuid" && echo 4000:10 >"$volume/holders/dm-10/dev"
hook try
echo fa0:a >"$disk/physical_device"
refuses 'dm-10 uses a remote disk' try
hook prepare
echo LVM-abc-cow >"$volume/dm/uuid"
hook try
refuses 'dm-10 uses a remote disk' seal

echo 'a prepared seal repeats no slow inquiry, and still refuses what has changed'
hook prepare
is_open 3 || fail 'the preparation has made filters'
refuses 'the lock late' seal 'lock late'
echo qusb >"$tmp/bin/xenstore-list.kinds"
refuses 'USB or SCSI' seal
echo vbd >"$tmp/bin/xenstore-list.kinds"
in_ns 3 ip address change $net.3/24 dev eth1 valid_lft 600 preferred_lft 600
refuses DHCP seal
in_ns 3 ip address change $net.3/24 dev eth1 valid_lft forever preferred_lft forever
rm "$tmp/3.sock.inquiries"
hook seal
[ ! -e "$tmp/3.sock.inquiries" ] || fail 'it has inquired again'
hook check
in_ns 3 ip link add new type veth peer name other
refuses 'is not sealed' check
hook unseal
is_open 3 || fail 'the filters stay'

echo 'a host that is cut off is fenced behind its seal, and is reset when it is back'
began=$(date +%s)
ports down 1
wait_for 30 lock 3 -w 20 D_web -- true
[ $(($(date +%s) - began)) -ge 5 ] || fail 'its lock is free before the short bound of 6 s'
wait_for 5 eval '! is_open 1'
! grep '^reset' "$tmp/fed1" || fail 'it is reset already'
ports up 1
said 1 'has been fenced' && said 1 'resets it at once'
wait_for 20 grep '^reset' "$tmp/fed1"
! is_open 1 || fail 'a fenced host has opened'

echo 'so is a host whose seal breaks'
ports down 2
wait_for 20 eval '! is_open 2 && stat 2 | grep "is sealed"'
in_ns 2 ip link add late type veth
said 2 'seal of this host is broken' && said 2 'resets it at once'
