# Sourced by domu-new: the seed, a small disk from which an image's cloud-init takes its settings.
# shellcheck shell=sh disable=SC2154 # variables are domu-new's

# Refuses what the guest would ignore. Writes $work/user-data.
check_seed() {
    needs genisoimage genisoimage
    case $has_cloud_init in
        false) die 'the image has no cloud-init, or has switched it off, so it would ignore --ip, --ssh-key and --cloud-init: leave them out, or skip this check with --boot' ;;
        null) say '--ip, --ssh-key and --cloud-init work only if the image has cloud-init' ;;
    esac
    if [ -n "$cloud_init" ]; then print_user_data "$(readlink -f -- "$cloud_init")"; else printf '#cloud-config\n{}\n'; fi >"$work/user-data"
}

ignored() { die "--cloud-init $cloud_init: cloud-init would ignore it: $1"; }

# cloud-init reads its configuration only as UTF-8. A script may carry an archive, and so stays as it is.
print_user_data() {
    case $(head -n 1 "$1" | od -An -v -tx1 | tr -d ' \n') in
        1f8b*)
            gzip -t <"$1" 2>/dev/null || ignored 'it is damaged or incomplete'
            gzip -dc <"$1" | head -c 16M >"$work/text"
            case $(heading 1) in '#!'*)
                head -n 1 "$work/text" | grep -qx '#![[:print:][:blank:]]*' || ignored 'its #! line would not work: give it unpacked'
                ;;
            esac
            check_kind && cat "$1" && return
            ;;
        2321*0d0a) ;;
        2321*) cat "$1" && return ;;
    esac
    # A script does not run with anything before its #!.
    text "$1" | sed '/[^[:space:]]/,$!d' | sed '1s/^[[:space:]]*#!/#!/' >"$work/text"
    check_kind
    cat "$work/text"
}

# heading NUMBER: that line of the user data, without counting empty ones.
heading() { awk -v number="$1" 'NF && !--number { $1 = $1; print tolower($0); exit }' "$work/text"; }

# cloud-init knows user data by its first line, and a template by the next one.
check_kind() {
    line=first kind=$(heading 1)
    case $kind in '## template: jinja'*) line=second kind=$(heading 2) ;; esac
    case $line:$kind in
        'first:#cloud-config-'* | 'second:#cloud-config'* | 'second:{'*) ;;
        'first:#cloud-config'*) check_yaml <"$work/text" ;;
        'second:#!'*) sed -n 2p "$work/text" | grep -q '^#!' || ignored 'its second line must begin with the #!' ;;
        'first:#!'* | "$line:#cloud-boothook"* | 'first:#include'* | 'first:#part-handler'*) ;;
        "$line:#ps1"* | "$line:rem cmd"* | "$line:<powershell>"* | "$line:<script>"*)
            [ "$has_cloud_init" != true ] || ignored "it is for Windows's Cloudbase-Init"
            ;;
        *) head -c 4096 "$work/text" | grep -qi mime-version: || ignored "its $line line must be #cloud-config, or #! for a script" ;;
    esac
}

check_yaml() {
    said=$(/usr/bin/python3 -I -c '
import sys, yaml
try:
    if not isinstance(yaml.safe_load(sys.stdin.buffer) or {}, dict):
        print("it has no lines of the form KEY: VALUE")
except yaml.YAMLError as error:
    print(*str(error).split())' 2>/dev/null) || say 'the syntax of --cloud-init is not checked: that needs python3-yaml'
    [ -z "$said" ] || ignored "$said"
}

# The name servers of this host that a guest can reach.
name_servers() {
    cat /run/systemd/resolve/resolv.conf /etc/resolv.conf 2>/dev/null |
        awk '$1 == "nameserver" && $2 ~ /^[0-9.]+$/ && $2 !~ /^127[.]/ && !seen[$2]++ { print $2 }'
}

# Writes the files of cloud-init's NoCloud data source. They are JSON, which is YAML too, so that jq quotes the user's text.
write_seed() {
    mkdir "$1"
    jq -n --arg id "${tag#*.}" --arg name "$name" --arg keys "$keys" \
        '{"instance-id": $id, "local-hostname": $name, "public-keys": ($keys / "\n")}' >"$1/meta-data"
    cp "$work/user-data" "$1/"
    cp "$lib/guest-setup" "$1/vendor-data"
    # Without this file cloud-init uses DHCP.
    [ -z "$ip$mtu" ] ||
        jq -n --arg mac "$mac" --arg mtu "$mtu" --arg address "${ip:+$address/$prefix}" --arg gateway "$gateway" --arg servers "$(name_servers)" '
            def given: with_entries(select(.value | length > 0));
            if $address == "" then {type: "dhcp"} else {type: "static", $address, $gateway, dns_nameservers: ($servers / "\n")} end
            | {type: "physical", name: "eth0", mac_address: $mac, mtu: (($mtu | tonumber?) // null), subnets: [given]}
            | {version: 1, config: [given]}' >"$1/network-config"
}

# The seed is a mirrored volume like the guest's others, so it moves, fails over and is backed up with them. It is writable
# because a read-only disk counts as shared with other guests.
create_seed() {
    write_seed "$work/seed"
    quietly genisoimage -quiet -input-charset default -volid cidata -joliet -rock -output "$work/seed.iso" "$work/seed"
    # An emulated PC has only the first four disks. xvdb stays free for data, and xvdc is the CD drive's place.
    create_whole_disk "${name}_seed" 4194304 xvdd
    truncate -s "$(blockdev --getsize64 "/dev/$vg/${name}_seed")" "$work/seed.iso"
    dd if="$work/seed.iso" of="/dev/$vg/${name}_seed" bs=1M oflag=direct conv=notrunc,fsync status=none
}
