# Sourced by aoe-boot: keeps the guests on this host's bridges from speaking as a node, from the storage's traffic, and from
# the switch's spanning tree.
# shellcheck shell=sh

guard_file=${GUARD_FILE:-/etc/cluster/aoe-guard}
tags='0x8100, 0x88a8, 0x9100'

# Sets $guests to the ports that certainly lead to guests, and $uplinks to those that certainly do not. A guest's port can have
# any name. The patterns are for ports that appear later.
find_ports() {
    guests='vif*' uplinks='eth* eno* enp* ens* enx* bond* vlan*'
    set +f
    for path in /sys/class/net/*; do
        name=${path##*/}
        case $name in vif* | lo | *[!A-Za-z0-9_.-]*) continue ;; esac
        { read -r address <"$path/address"; } 2>/dev/null || continue
        # Xen gives this address to the host's end of every guest's card.
        if [ "$address" = fe:ff:ff:ff:ff:ff ]; then
            guests="$guests $name"
        elif [ ! -e "$path/tun_flags" ]; then
            uplinks="$uplinks $name"
        fi
    done
    set -f
}

# Sets $nodes4 and $nodes6 to the addresses of cluster.conf. While it or a name cannot be read, no address is taken out.
find_nodes() {
    if found=$(timeout 10 cluster-conf addresses 2>/dev/null 3>&-); then nodes4='' nodes6=''; fi
    for word in $found; do
        case ,$nodes4,$nodes6, in *,"$word",*) continue ;; esac
        case ${#word} in 10) nodes4=$nodes4${nodes4:+,}$word ;; 34) nodes6=$nodes6${nodes6:+,}$word ;; esac
    done
}

# ports iifname|oifname: two chains that drop a frame at a guest's port. The second also drops it at a doubtful one, because
# the disks must be safe from the first frame of a new port on.
ports() {
    echo "chain $1_guest { $1 \"trusted*\" return;"
    for name in $guests; do echo "$1 \"$name\" counter drop;"; done
    echo "}; chain $1_other {"
    for name in 'trusted*' $uplinks; do echo "$1 \"$name\" return;"; done
    echo 'counter drop; };'
}

# nodes source|destination 1|2 REST: rules for packets with a node's address, behind at most one tag or behind two. The kernel
# has taken the first tag off, and Linux 6.12 looks for no header behind a second one.
nodes() {
    if [ "$2" = 1 ]; then type='meta protocol' at=0; else type="meta protocol { $tags } @nh,16,16" at=32; fi
    if [ "$1" = source ]; then at4=96 at6=64; else at4=128 at6=192; fi
    [ -z "$nodes4" ] || echo "$type 0x0800 @nh,$((at + at4)),32 { $nodes4 } $3;"
    [ -z "$nodes6" ] || echo "$type 0x86dd @nh,$((at + at6)),128 { $nodes6 } $3;"
    [ "$1" = source ] || return 0
    # ARP and a neighbour advertisement claim an address in their data. Linux 7.3 finds ARP behind the second tag, but leaves
    # its header where it was.
    if [ "$2" = 1 ]; then arp=$type; else arp="meta protocol { $tags, 0x0806 } @nh,16,16"; fi
    [ -z "$nodes4" ] || echo "$arp 0x0806 @nh,$((at + 112)),32 { $nodes4 } $3;"
    [ -n "$nodes6" ] || return 0
    if [ "$2" = 1 ]; then
        echo "$type 0x86dd meta l4proto 58 @th,0,8 136 @th,64,128 { $nodes6 } $3;"
    else
        echo "$type 0x86dd @nh,80,8 58 @nh,352,8 136 @nh,416,128 { $nodes6 } $3;"
        # An extension header could hide it. It counts only with a hop limit of 255.
        echo "$type 0x86dd @nh,80,8 { 0, 43, 60 } @nh,88,8 255 $3;"
    fi
}

# storage iifname|oifname
storage() {
    ! grep -qsx 'storage apart' "$guard_file" || return 0
    if [ -e "${guard_file%/*}/transport" ]; then
        [ "$1" = oifname ] || echo "tcp dport 4420 tcp flags & (syn | ack) == syn jump $1_other;"
        for end in sport dport; do nodes destination 1 "tcp $end 4420 jump $1_other"; done
        nodes destination 2 "jump $1_other"
    fi
    # A frame with three or more tags counts as AoE, whatever they hide.
    echo "meta protocol 0x88a2 jump $1_other; meta protocol { $tags } @nh,16,16 { 0x88a2, $tags } jump $1_other;"
    # In a frame that this host sends, the network header begins after all tags.
    echo "@ll,96,16 { $tags } @ll,128,16 0x88a2 jump $1_other;"
    echo "@ll,96,16 { $tags } @ll,128,16 { $tags } @ll,160,16 { 0x88a2, $tags } jump $1_other;"
}

chains() {
    ports iifname
    ports oifname
    echo 'chain prerouting { type filter hook prerouting priority -400;'
    # A switch may shut this host's port for one frame of spanning tree.
    echo 'ether daddr { 01:80:c2:00:00:00, 01:00:0c:cc:cc:cd } jump iifname_guest;'
    for depth in 1 2; do nodes source $depth 'jump iifname_guest'; done
    echo "meta protocol { $tags } @nh,16,16 { $tags } jump iifname_guest;"
    storage iifname
    echo '}; chain postrouting { type filter hook postrouting priority -400;'
    for depth in 1 2; do nodes destination $depth 'jump oifname_guest'; done
    storage oifname
    echo '};'
}

# table NAME [FLAGS]: prints one line that replaces it.
table() { printf '%s' "add table bridge $1 { ${2-} }; delete table bridge $1; table bridge $1 { ${2-} $rules }" | tr '\n' ' ' && echo; }

# Each of two equal tables is enough. One outlives this process. The other belongs to a child of this process, so the
# `flush ruleset' of a firewall cannot remove it.
renew() {
    find_ports
    former=$rules rules=$(chains)
    [ "$rules" != "$former" ] || return 0
    table fivenines | nft -f -
    table fivenines_held 'flags owner;' >&3
}

# Never returns. It follows the ports at once, and cluster.conf every five seconds.
guard() {
    needs nft nftables
    needs ip iproute2
    folder=$(mktemp -d)
    mkfifo "$folder/rules" "$folder/events"
    exec 4<>"$folder/events"
    ip -o monitor link >&4 &
    monitor=$!
    { while sleep 5 && kill -0 $$; do echo; done >&4; kill $monitor; } 2>/dev/null &
    clock=$!
    nft -i <"$folder/rules" >/dev/null &
    holder=$!
    exec 3>"$folder/rules"
    rm -r "$folder"
    trap 'kill $monitor $clock $holder 2>/dev/null' EXIT
    trap exit INT TERM
    rules='' nodes4='' nodes6='' event=''
    set -f
    while :; do
        [ -n "$event" ] || find_nodes
        case $event in *': vif'*) ;; *) renew ;; esac
        kill -0 $holder $monitor 2>/dev/null || die 'cannot filter guest traffic any longer: nft or ip monitor has ended unexpectedly'
        read -r event <&4
    done
}
