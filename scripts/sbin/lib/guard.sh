# Sourced by aoe-boot: lets no AoE frame pass between a bridge and the port of a guest, and no guest call NVMe/TCP's port.
# shellcheck shell=sh

# Prints the ports that may carry AoE. A guest's port can have any name, so the rules name the others. The patterns are
# for cards that appear later.
uplinks() {
    for path in /sys/class/net/*; do
        case ${path##*/} in vif* | lo | *[!A-Za-z0-9_.-]*) continue ;; esac
        # Xen gives this address to the host's end of every guest's card.
        [ ! -d "$path" ] || [ -e "$path/tun_flags" ] || grep -qsx fe:ff:ff:ff:ff:ff "$path/address" || echo "${path##*/}"
    done
    printf '%s\n' 'eth*' 'eno*' 'enp*' 'ens*' 'enx*' 'bond*' 'vlan*'
}

# chains HOOK iifname|oifname
chains() {
    echo "chain $2s {"
    uplinks | sed "s/.*/$2 \"&\" return;/"
    echo "drop; }; chain $1 { type filter hook $1 priority -400;"
    [ "$1" != prerouting ] || [ ! -e /etc/cluster/transport ] || echo "tcp dport 4420 tcp flags & (syn | ack) == syn jump $2s;"
    # The kernel has taken the first VLAN tag off. A frame with three or more counts as AoE, whatever they hide.
    tags='0x8100, 0x88a8, 0x9100'
    echo "meta protocol 0x88a2 jump $2s; meta protocol { $tags } @nh,16,16 { 0x88a2, $tags } jump $2s;"
    # In a frame that this host sends, the network header begins after all tags.
    echo "@ll,96,16 { $tags } @ll,128,16 0x88a2 jump $2s;"
    echo "@ll,96,16 { $tags } @ll,128,16 { $tags } @ll,160,16 { 0x88a2, $tags } jump $2s; };"
}

# table NAME [FLAGS]: prints it as one line.
table() { echo "table bridge $1 { ${2-} $(chains prerouting iifname) $(chains postrouting oifname) }" | tr '\n' ' ' && echo; }

# Never returns. Each of two equal tables is enough. One outlives this process. The other belongs to this process, so
# the `flush ruleset' of a firewall cannot remove it.
guard() {
    needs nft nftables
    { printf '%s table bridge fivenines\n' add delete && table fivenines; } | nft -f -
    folder=$(mktemp -d)
    mkfifo "$folder/rules"
    exec 3<>"$folder/rules"
    rm -r "$folder"
    table fivenines_held 'flags owner;' >&3
    exec nft -i <&3 >/dev/null
}
