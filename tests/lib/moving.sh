# Sourced after xen-hosts.sh by the tests and benches in which a guest moves with xl's real stream. It starts on a.
# shellcheck shell=sh disable=SC2154 # tmp, pid and domain are of base.sh and xen-hosts.sh
requires tc python3
start_receive a
start_receive b
at a xen-domctl create "$tmp/$domain.cfg"
here=a there=b

# a_switch RATE QUEUE: from now on the hosts' packets pass a third namespace, whose ports have that speed and queue.
a_switch() {
    netns switch
    in_ns switch sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
    for host in a b; do
        ip link add name eth2 netns "$(ns $host)" type veth peer name "port-$host" netns "$(ns switch)"
        ip -n "$(ns switch)" address add 10.77.1.1 peer "$(address $host)" dev "port-$host"
        ip -n "$(ns switch)" link set "port-$host" up
        ip -n "$(ns $host)" link set eth2 up
    done
    ports_have "$@"
    # cubic is Debian's default, whatever this machine has.
    for host in a b; do
        ip -n "$(ns $host)" route add "$(address "$(other $host)")" via 10.77.1.1 dev eth2 onlink congctl cubic
    done
}
ports_have() {
    for host in a b; do tc -n "$(ns switch)" qdisc replace dev "port-$host" root tbf rate "$1" burst 128k limit "$2"; done
}
# port FIELD: `bytes' that the switch has sent to $there, or the `backlog' that waits for it.
port() { tc -n "$(ns switch)" -s -j qdisc show dev "port-$there" | jq ".[0].$1"; }
# queue_during PID: the median of that backlog while the process runs, without the times in which nothing waits.
queue_during() {
    while running "$1"; do port backlog && sleep 0.05; done | sort -n | awk '$1 { all[n++] = $1 } END { print all[int(n / 2)] + 0 }'
}

memory() { echo "$tmp/$1/xl/memory-$domain"; }
# writes PAGES RATE: the guest writes to so many pages, at so many a second.
writes() { echo "$*" | tee "$tmp/a/xl/guest" >"$tmp/b/xl/guest"; }
writes 0 0

# begin [OPTION...]: starts to move the guest from $here to $there.
begin() {
    rm -f "$tmp/$here/xl/suspended"
    start err at "$here" sh -c "echo \$\$ >'$tmp/migrate.pid'; exec xen-domctl migrate $* $domain $(address "$there")"
    moving=$pid
}
ends_with() {
    ended=0
    wait "$moving" || ended=$?
    [ "$ended" = "$1" ] || fail "exit status $ended, wanted $1: $(cat "$tmp/err" "$tmp"/receive-*.log)"
}
arrives() {
    ends_with 0
    cmp "$(memory a)" "$(memory b)"
    there=$here here=$(other "$here")
    rm "$(memory "$there")"
    runs_on "$here"
}
# stays REASON
stays() {
    ends_with 2
    says "$1"
    runs_on "$here"
}
# held HOST PHASE [OPTION...]: begins a move, whose xl on that host waits in that phase until `release'.
held() {
    hold=$tmp/$1/xl/hold-$2 reached=$tmp/$1/xl/at-$2
    shift 2
    : >"$hold"
    begin "$@"
    wait_for 30 test -e "$reached"
}
release() { rm "$hold"; }
