#!/bin/sh
# Filters that close by themselves, with the times of cluster-setup, in network namespaces: what must cost no guest, what gives
# the long bound, and how soon a dead host's lock is free. Each step has a new cluster.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
power_cut
flaps
daemon_away
mended
long_bound
many_guests
beside_0_6_0
END
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/filters.sh"
. "$top/tests/lib/released.sh"

setup() { three_nodes 10 5; }

# new_cluster LEADER: node 1 holds D_web.
new_cluster() {
    for number in 1 2 3; do
        [ ! -e "$tmp/$number.pid" ] || end "$(daemon $number)"
        rm -rf "$tmp/state$number"/* "$tmp/$number.sock"* "$tmp/$number.sealed" "$tmp/$number.filters"
        in_ns $number tc qdisc delete dev eth1 clsact 2>/dev/null || :
        in_ns switch ip link set port$number up
    done
    for number in 1 2 3; do enter $number; done
    makes_leader "$1"
    takes 1 D_web
}
# A leader that stops hands over to the only other node that runs.
makes_leader() {
    for _ in 1 2 3 4 5 6 7 8; do
        quorate 1 2 3
        leads=$(leader 1)
        [ "$leads" != "$1" ] || return 0
        [ -n "$leads" ] || continue
        third=$((6 - leads - $1))
        for number in $third $leads; do down "$number" TERM; done
        for number in $third $leads; do enter "$number"; done
    done
    fail "node $1 does not become the leader"
}
short_cluster() {
    new_cluster "$1"
    wait_for 10 has_short_bound 1
}
# loses_power LEAST MOST
loses_power() {
    began=$(date +%s%3N)
    in_ns switch ip link set port1 down
    down 1
    is_taken_over 1 D_web "$1" "$2"
}
keeps_its_guest() {
    quorate 1 2 3
    wait_for 10 has_short_bound 1
    wait_for 5 test ! -s "$tmp/1.sealed"
    equal 'the holder' "$(holder 2 D_web)" $net.1
    is_open
}

power_cut() {
    short_cluster 2
    loses_power 6500 8000
    short_cluster 1
    loses_power 6500 9000
}

# The lengths of the outages are the test.
flaps() {
    for leads_first in 1 2; do
        short_cluster $leads_first
        in_ns switch ip link set port1 down
        sleep 4
        in_ns switch ip link set port1 up
        keeps_its_guest
    done
    echo 'the switch is off for 10 s, and one port needs 10 s more'
    for number in 1 2 3; do in_ns switch ip link set port$number down; done
    sleep 10
    for number in 2 3; do in_ns switch ip link set port$number up; done
    sleep 10
    in_ns switch ip link set port1 up
    keeps_its_guest
}

daemon_away() {
    short_cluster 2
    echo 'killed, and back at once'
    down 1
    is_open
    enter 1
    keeps_its_guest
    echo 'killed, and back after the short bound'
    down 1
    sleep 8
    is_closed
    enter 1
    keeps_its_guest
    echo 'an announced restart'
    down 1 TERM
    sleep 8
    is_open
    enter 1
    keeps_its_guest
}

mended() {
    short_cluster 2
    in_ns 1 tc qdisc delete dev eth1 clsact
    wait_for 3 has_filters 1 eth1
    in_ns 1 ip link add late type veth peer name other
    wait_for 3 has_filters 1 late
    in_ns 1 ip link delete late
    keeps_its_guest
}

is_told() { cluster-stat --socket "$tmp/2.sock" --check --json | jq -e --arg why "$1" '.notices | tostring | contains($why)'; }
long_bound() {
    short_cluster 2
    echo 'the lock of a script'
    lock 1 nightly -- cluster-stat --socket "$tmp/1.sock" --check --json >"$tmp/check" || :
    grep -q "slow-failover $net.1" "$tmp/check" || fail "$(cat "$tmp/check")"
    keeps_its_guest
    echo 'a downgrade'
    : >"$tmp/1.no-filters"
    wait_for 5 test ! -e "$tmp/1.filters"
    ! has_filters 1 eth1 || fail 'the filters stay'
    rm "$tmp/1.no-filters"
    keeps_its_guest
    echo 'a NIC that takes no filter'
    in_ns 1 sh -ec 'ip link add late type veth peer name other; tc qdisc add dev late ingress'
    wait_for 5 is_told 'takes no filter'
    loses_power 17000 20000
    in_ns 1 ip link delete late
}

# Xen gives each port the same link-local address.
many_guests() {
    for last in 150 1000; do
        for id in $(seq "${first:-1}" $last); do
            echo "tuntap add vif$id.0 mode tap"
            echo "address add fe80::fcff:ffff:feff:ffff/64 dev vif$id.0 nodad"
        done | in_ns 1 ip -batch -
        first=$((last + 1))
        short_cluster 2
        in_ns switch ip link set br0 down
        wait_for 10 grep -q 'this host is sealed' "$tmp/join1.log"
        is_closed
        in_ns switch ip link set br0 up
        keeps_its_guest
    done
}

# only_old NODE
only_old() {
    rm -f "$tmp"/?.program
    ln -s "$old/cluster-join" "$tmp/$1.program"
}
beside_0_6_0() {
    released 36cf108a cluster-join
    echo 'the leader is old'
    only_old 2
    short_cluster 2
    loses_power 17000 20000
    echo 'the lost host is old'
    only_old 1
    new_cluster 2
    loses_power 17000 20000
    echo 'the third node is old'
    only_old 3
    short_cluster 2
    loses_power 6500 8000
    ! grep -i 'malformed\|unknown to this version' "$tmp/join3.log" || fail 'the old node does not understand the new ones'
    rm "$tmp/3.program"
}

run_steps
