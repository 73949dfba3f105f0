# Sourced by node-setup, and a part of cluster-setup: tries what the cluster needs of a host's network and kernel.
# A trial that fails sets $what to the fault, and $how to a command that helps.
# shellcheck shell=sh disable=SC2034 # for those programs

# answers ADDRESS [PING-OPTION...]
answers() { ping -q -n -c 1 -i 0.2 -w 1 "$@" >/dev/null 2>&1; }

# try_size ADDRESS [MTU]: sends packets as large as the interface allows, or of that MTU. Sets $interface and $mtu.
try_size() {
    route=$(ip -j route get "$1")
    interface=$(echo "$route" | jq -r '.[0].dev')
    mtu=${2:-$(ip -j link show "$interface" | jq '.[0].mtu')}
    # A router may ask for smaller packets. A switch drops large ones without a word.
    whole=$(echo "$route" | jq -r 'if .[0].gateway then "want" else "do" end')
    case $1 in *:*) headers=48 ;; *) headers=28 ;; esac
    what="$1 does not answer ping, so the MTU of $interface is not checked" how="ping $1" fits=
    answers "$1" -w 3 || return 1
    for size in "$mtu" "$mtu" 9000 8192 4000 1500 1492 1450 1420 1400 1280 576; do
        [ "$size" -gt "$mtu" ] || ! answers "$1" -M "$whole" -s $((size - headers)) || { fits=$size && break; }
    done
    [ "$fits" != "$mtu" ] || return 0
    [ -n "$fits" ] || return 1
    what="packets of $mtu bytes do not reach $1, but those of $fits do: a switch or that host has a smaller MTU"
    # A host that lowers its MTU alone drops the large packets of all others.
    how="ping -c 3 -M $whole -s $((mtu - headers)) $1    # raise the MTU on the way, or give $interface the MTU $fits on all hosts"
    return 1
}

# The unit that exports this host's disks, and the addresses that it serves.
exporter() { if grep -qsx '[[:space:]]*nvme[[:space:]]*' /etc/cluster/transport; then echo nvme-disks; else echo aoe-vblade; fi; }
served() { { aoe-stat --target --json || :; nvme-disks --list --json || :; } 2>/dev/null | jq -r '.export // empty'; }

listens() { [ -n "$(ss -Hltn "sport = :$1")" ]; }

# host_ports [nvme]: what two Xen hosts need of each other besides the cluster's port. Most clusters do not run xen-standby.
host_ports() { if [ "${1-}" = nvme ]; then echo 8002 8003:standby 8004 4420; else echo 8002 8003:standby; fi; }

# try_port ADDRESS PORT [early]: connects. With a third word nothing need listen there, so a refusal shows an open way.
try_port() {
    # The kernel's target gets time to set the connection up before that ends.
    # shellcheck disable=SC2016 # for bash
    said=$(timeout 5 bash -c '{ [ "$1" != 4420 ] || sleep 1; } <"/dev/tcp/$0/$1"' "$1" "$2" 2>&1) && return 0
    case $said in
        *refused*) [ -z "${3-}" ] || return 0; why='a firewall rejects it, or its daemon does not listen there' ;;
        *) why='a firewall blocks it' ;;
    esac
    what="TCP port $2 of $1 cannot be reached: $why"
    how="nft list ruleset; ss -ltn    # there; allow port $2 between all nodes"
    return 1
}

is_older() { [ "$(printf '%s\n' "$2" "$1" | sort -V | head -n 1)" != "$2" ]; }
# Before these versions the aoe driver can crash the host when a target dies, which it does at each failover. Other
# makers' kernels are not judged, because their numbers do not say which fixes they have.
try_kernel() {
    kernel=$(uname -v | sed -n 's/.* Debian \([0-9][0-9.]*\).*/\1/p')
    case $kernel in '') return 0 ;; 6.1.*) mended=6.1.147 ;; *) mended=6.12.37 ;; esac
    what="the aoe driver of Linux $kernel can crash this host when another one dies: it needs $mended or later"
    how='apt-get update; apt-get install linux-image-amd64    # then reboot, one host at a time'
    ! is_older "$kernel" "$mended"
}

interfaces=${sysfs_dir:-/sys}/class/net
# devices_of INTERFACE [vlan]: prints it, and all below it if it is a bridge, bond or VLAN. With `vlan', nothing below a VLAN.
devices_of() (
    echo "$1"
    [ -z "${2-}" ] || ! grep -qsx DEVTYPE=vlan "$interfaces/$1/uevent" || return 0
    for lower in "$interfaces/$1"/lower_*; do [ ! -e "$lower" ] || devices_of "${lower##*/lower_}" "${2-}"; done
)
# share_a_card INTERFACE INTERFACE [vlan]: `vlan' is for the first one.
share_a_card() { devices_of "$1" "${3-}" | grep -qxF "$(devices_of "$2")"; }
bridges() { for bridge in "$interfaces"/*/bridge; do [ ! -e "$bridge" ] || basename "${bridge%/*}"; done; }
# bridges_beside INTERFACE[,INTERFACE...]: prints the bridges whose guests can send frames into that network, if need be
# with a VLAN tag. A VLAN device below the bridge puts its own tag in front, so the frames stay in that VLAN.
bridges_beside() {
    for bridge in $(bridges); do
        for storage in $(echo "$1" | tr , ' '); do
            ! share_a_card "$bridge" "$storage" vlan || { echo "$bridge" && break; }
        done
    done
}
# try_forwarding BRIDGE: with br_netfilter, which Docker loads, the guests' packets meet the firewall's forward policy. A
# policy whose rules name the bridge or its ports is taken to be meant.
try_forwarding() {
    grep -qsx 1 /proc/sys/net/bridge/bridge-nf-call-iptables "$interfaces/$1/bridge/nf_call_iptables" || return 0
    rules=$({ iptables -S || :; nft list ruleset ip || :; nft list ruleset inet || :; } 2>/dev/null)
    forwarding=$(echo "$rules" | awk '$1 ~ /^(chain|-[APN])$/ { is_other = tolower($2) ~ /input|output|routing/ } !is_other')
    ! echo "$forwarding" | grep -Eq "physdev|[ \"]($1([ \"]|\$)|(vif|xenbr)[0-9v]*[+*])" || return 0
    what="the firewall's forward policy drops the packets of the guests on $1"
    chain=$(echo "$rules" | awk '$1 == "table" { table = $2 " " $3 } $1 == "chain" { chain = $2 }
        /^-P FORWARD DROP/ { print "iptables"; exit } /hook forward .*policy drop/ { print table, chain; exit }')
    case $chain in
        '') return 0 ;;
        iptables) how="iptables -I FORWARD -i $1 -o $1 -j ACCEPT" ;;
        *) how="nft insert rule $chain iifname $1 oifname $1 accept" ;;
    esac
    how="$how    # there, and in the firewall's files"
    return 1
}
# Whether aoe-boot --guard runs.
is_guarded() { nft list table bridge fivenines_held >/dev/null 2>&1; }
can_guard() { nft -c 'add table bridge fivenines' >/dev/null 2>&1; }
is_storage_apart() { grep -qsx 'storage apart' /etc/cluster/aoe-guard; }
