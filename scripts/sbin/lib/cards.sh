# Sourced by domu-new: the guest's network cards. Each option for them is one value for all, or a list with one for each.
# shellcheck shell=sh disable=SC2154 # variables are domu-new's

# items LIST: how many it has.
items() { printf %s "$1," | tr -cd , | wc -c; }
# item LIST: that of the card number $card.
item() { printf '%s\n' "$1" | cut -d , -f "$card"; }

# Sets $vifs for the domain file, and $mac and $mtu to those of the first card.
make_cards() {
    case $networks:$bridge$vlan in
        :* | "$networks":*,*) ;;
        *) die "the guest's NICs are in different networks ($networks): give a list for --bridge or --vlan, such as --vlan 10,20" ;;
    esac
    cards=${own_cards:-1} vifs='' stem=$(random_mac)
    for list in "$bridge" "$vlan" "$mac" "$mtu" "$ip"; do
        [ -z "$list" ] || [ "$(items "$list")" -le "$cards" ] || cards=$(items "$list")
    done
    for list in "$bridge" "$vlan" "$mtu"; do
        case $(items "$list") in 1 | "$cards") ;; *) die "$list: the guest has $cards NICs: give one value, or one for each" ;; esac
    done
    [ "$cards" -le 16 ] || die 'a guest can have at most 16 NICs'
    # Their addresses are in the enrolled files, and in the files of this host.
    { cluster-stat keys xen || :; cat /etc/xen/*.cfg || :; } >"$work/others" 2>/dev/null
    for card in $(seq "$cards"); do add_card; done
    [ -z "$address" ] || check_address_is_free
    mac=${first_mac-} mtu=${mtu%%,*}
    [ -z "$mtu" ] || [ -z "$image$iso" ] || [ -n "$wants_seed" ] || say "set the MTU of $mtu in the guest too"
}

# A guest's address is known from the comment in its file, which counts only on the bridge of its first card, or from its probe,
# which all hosts reach. An enrolled file comes before this host's file of that name.
check_address_is_free() {
    {
        ip -4 -o address
        cluster-stat nodes --json | jq -r '.name, .address, .links[]?.address' | sed 's/:[0-9]*$//' | xargs -r getent ahostsv4
    } >"$work/hosts" 2>/dev/null || :
    ! grep -qwF "$address" "$work/hosts" || refuse "--ip $address: a host of the cluster has that address"
    other=$({
        cluster-stat keys --json xen | jq '(.key | split("/")) as [$_, $kind, $name] | select($kind == "domain") | (.value | fromjson? | objects | select(.file | strings)) + {$name}'
        for file in /etc/xen/*.cfg; do jq -Rs --arg path "$file" '{file: ., name: $path[9:-4], $path}' "$file"; done
    } 2>/dev/null | jq -rs --arg address "$address" --arg bridge "$first_bridge" 'unique_by(.name)[] |
        select((.file | contains("gave it the address \($address).") and first(scan("bridge=([[:alnum:]_.-]+)"), []) == [$bridge])
            or (.probe // "" | startswith("\($address):"))) | .path // .name' | head -n 1)
    [ -z "$other" ] || refuse "--ip $address: another guest has that address: see the probe of $other, or the comment in its file"
}

add_card() {
    its_bridge=$(item "$bridge") its_mac=$(item "$mac,")
    : "${its_mac:=$(item "$own_macs,")}"
    [ -n "$its_mac" ] || [ "$card" -gt "${own_cards:-0}" ] ||
        say "NIC $card gets a new MAC address, because the export has none; --mac gives it the old one"
    : "${its_mac:=$stem:$(printf %02x $((card - 1)))}"
    vif=$(xen-domctl new-card -- "$name" "${its_bridge:-xenbr0}" "$(item "$vlan")" "$its_mac" "$(item "$mtu")")
    its_mac=${vif%%,*}
    ! grep -qiF "$its_mac" "$work/others" || refuse "another NIC has $its_mac: give NIC $card a new address with --mac"
    echo "$its_mac" >>"$work/others"
    [ "$card" != 1 ] || first_mac=${its_mac#mac=} first_bridge=$(echo "$vif" | sed 's/.*bridge=\([^,]*\).*/\1/')
    # xl's default card for a guest without Xen's drivers has only 100 Mbit/s.
    case $boot in bios | uefi) vif="$vif, model=e1000" ;; esac
    vifs="${vifs:+$vifs, }'$vif'"
}
