# Sourced after cluster.sh: three nodes in network namespaces on one switch, with the real hook and real filters. Nobody reads
# their watchdogs, so no host is reset, and only the filters stop its frames.
# shellcheck shell=sh disable=SC2154,SC2016 # tmp, top and pid are base.sh's; commands for other shells
requires python3 tc jq
net=10.77.0

# three_nodes TIMEOUT GRACE. Node 1 has its address on a bridge, as a host with guests does.
three_nodes() {
    conf 3
    sed -i "s|<clusternodes>|<watchdog device=\"/proc/self/fd/9\" timeout=\"$1\" quorum_grace=\"$2\"/>&|" "$tmp/cluster.conf"
    states_in_memory
    netns switch
    in_ns switch ip link add br0 up type bridge
    for number in 1 2 3; do
        netns $number
        in_ns $number ip link add eth1 up type veth peer name port$number netns "$(ns switch)"
        in_ns switch ip link set port$number master br0 up
        mkfifo "$tmp/dog$number"
    done
    in_ns 1 sh -ec "ip link add xenbr0 up type bridge; ip link set eth1 master xenbr0; ip address add $net.1/24 dev xenbr0
        ip address add fd77::1/64 dev xenbr0 nodad"
    # The bridge's own firewall would drop the made-up packets.
    in_ns 1 sh -c 'for file in /proc/sys/net/bridge/bridge-nf-call-*; do [ ! -e "$file" ] || echo 0 >"$file"; done'
    for number in 2 3; do in_ns $number ip address add $net.$number/24 dev eth1; done
    start switch.log ip netns exec "$(ns switch)" tail -f /dev/null && switch=$pid
    start host1.log ip netns exec "$(ns 1)" tail -f /dev/null && host1=$pid
    # The hook finds no disks of this machine.
    mkdir "$tmp/sys"
}

# enter NODE: starts its daemon. That is the program $tmp/NODE.program, if there is one.
enter() {
    program=cluster-join
    [ ! -e "$tmp/$1.program" ] || program=$tmp/$1.program
    start "join$1.log" env sysfs_dir="$tmp/sys" CLUSTER_SOCKET="$tmp/$1.sock" ip netns exec "$(ns "$1")" "$program" \
        --conf "$tmp/cluster.conf" --node "$net.$1" --state "$tmp/state$1" --socket "$tmp/$1.sock" --key "$tmp/key" \
        --leftovers "$tmp/none" --seal "$top/scripts/dist/seal" 9<>"$tmp/dog$1"
    echo "$pid" >"$tmp/$1.pid"
}

takes() { clvm-lock take --socket "$tmp/$1.sock" --host "$2" >/dev/null; }
holder() { cluster-stat --socket "$tmp/$1.sock" locks | awk -F '\t' -v name="$2" '$1 == name { print $3 }'; }
# fence_record NODE FIELD
fence_record() { ctl "$1" '{"id":1,"op":"fences"}' | jq -er ".ok.fences.nodes[$(($1 - 1))].$2"; }
has_short_bound() { fence_record "$1" short_bound; }
# has_filters NODE CARD
has_filters() { for way in egress ingress; do in_ns "$1" tc filter show dev "$2" $way pref 2 | grep -q 0x5ea1 || return; done; }

# The frames that leave node 1, and that reach it.
leaving() { in_ns 1 python3 "$top/tests/lib/python/frames.py" xenbr0 port1 "$switch" source $net.1; }
arriving() { in_ns switch python3 "$top/tests/lib/python/frames.py" port1 xenbr0 "$host1" destination $net.1; }
passes() {
    equal 'what leaves node 1' "$(leaving)" "$1"
    # One of those frames has given node 1 a made-up MAC address.
    for neighbour in 2 3; do in_ns $neighbour ip neigh flush to $net.1; done
    equal 'what reaches it' "$(arriving)" "$1"
}
is_open() { passes 'aoe short guest-arp guest-ssh guest-ssh6 ssh-out migration udp arp ssh6 ssh'; }
is_closed() { passes 'arp ssh6 ssh'; }

# is_taken_over NODE LOCK LEAST MOST: that node has failed at $began. Another one has the lock after so many milliseconds.
is_taken_over() {
    wait_for 20 lock $(($1 % 3 + 1)) -w 30 "$2" -- true
    took=$(($(date +%s%3N) - began))
    echo "    the lock is free after $took ms"
    { [ "$took" -ge "$3" ] && [ "$took" -le "$4" ]; } || fail "that is not between $3 and $4 ms"
}
