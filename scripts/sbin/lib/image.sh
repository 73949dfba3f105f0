# Sourced by domu-new: guests that come from a disk image or from an installer. The host never mounts their disks.
# shellcheck shell=sh disable=SC2154,SC2034 # variables are domu-new's

# Checks the image before anything is created. Sets $format, $bytes and $size.
open_image() {
    needs qemu-img qemu-utils
    [ -n "$boot" ] || needs grub-fstest grub-common
    [ -z "$wants_seed" ] || needs genisoimage genisoimage
    answer=$(xen-domctl image-format -- "$image" 2>&1) || die "${answer#xen-domctl: }"
    image=$(readlink -f -- "$image") format=${answer% *} bytes=${answer#* }
    least=$((bytes + 1048575 >> 20))
    [ "${size:=$least}" -ge "$least" ] || die "--size: the disk in $image has ${least}M"
}

open_iso() {
    [ -f "$iso" ] || die "--iso $iso: no such file"
    iso=$(readlink -f -- "$iso")
    check_plain --iso "$iso"
    case $(blkid -p -o value -s TYPE "$iso") in iso9660 | udf) ;; *) die "--iso $iso: not the image of a CD; for a disk use --image" ;; esac
    [ -n "$size" ] || die '--iso needs the --size of the disk to install on'
}

# Creates one disk that the guest partitions. Partition tables and RAID labels of earlier volumes may lie at both ends.
create_whole_disk() {
    create_volume "$name" $((size << 20)) raid1
    device=/dev/$vg/$name domain_disks="'phy:$vg/$name,xvda,w'"
    for at in 0 $(($(blockdev --getsize64 "$device") / 1048576 - 1)); do
        dd if=/dev/zero of="$device" bs=1M seek="$at" count=1 oflag=direct conv=notrunc,fsync status=none
    done
}

# The image's holes are not read. They are zeroed on the volume, because it holds what was on the disks before.
import_image() {
    say "copying $image ($format, ${least}M)"
    if [ -t 2 ]; then set -- -p; else set --; fi
    long qemu-img convert "$@" -n -W -t none -f "$format" -O raw "$image" "$device" >&2 || die "$image: cannot be copied"
    sync "$device"
}

# Sets $boot. The guest's file systems are parsed by a user who can read only this volume. Debian never assigns that id.
find_boot() {
    node=/dev/$program-$$
    at_end rm -f "$node"
    mknod -m 400 "$node" b $((0x$(stat -L -c %t "$device"))) $((0x$(stat -L -c %T "$device")))
    chown 65533:65533 "$node"
    boot=$(xen-domctl image-boot "$node" 2>&1) || die "$image: ${boot#xen-domctl: }; --boot imports it all the same"
    undo_step "$step"
    say "it boots as with --boot $boot"
    check_boot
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
    if [ -n "$cloud_init" ]; then cp -- "$cloud_init" "$1/user-data"; else printf '#cloud-config\n{}\n' >"$1/user-data"; fi
    cp "$lib/guest-setup" "$1/vendor-data"
    # Without this file cloud-init uses DHCP.
    [ -z "$ip" ] ||
        jq -n --arg mac "$mac" --arg address "$address/$prefix" --arg gateway "$gateway" --arg servers "$(name_servers)" '
            {type: "static", $address, $gateway, dns_nameservers: ($servers / "\n")} | with_entries(select(.value | length > 0))
            | {version: 1, config: [{type: "physical", name: "eth0", mac_address: $mac, subnets: [.]}]}' >"$1/network-config"
}

# The seed is a mirrored volume like the guest's others, so it moves, fails over and is backed up with them. It is writable
# because a read-only disk counts as shared with other guests.
create_seed() {
    write_seed "$work/seed"
    quietly genisoimage -quiet -input-charset default -volid cidata -joliet -rock -output "$work/seed.iso" "$work/seed"
    create_volume "${name}_seed" 4194304 raid1
    truncate -s "$(blockdev --getsize64 "/dev/$vg/${name}_seed")" "$work/seed.iso"
    dd if="$work/seed.iso" of="/dev/$vg/${name}_seed" bs=1M oflag=direct conv=notrunc,fsync status=none
    # An emulated PC has only the first four disks. xvdb stays free for data, and xvdc is the CD drive's place.
    domain_disks="$domain_disks, 'phy:$vg/${name}_seed,xvdd,w'"
}

# Starts the guest here with the ISO in its drive. Its file has an empty drive, because other hosts lack the ISO.
start_installer() {
    (medium=$iso && print_domain) >"$work/installer"
    # Exit status 1 means that the domain does not run.
    # shellcheck disable=SC2016 # for that shell
    on_failure sh -c 'xen-domctl destroy "$0" || [ $? = 1 ]' "$name"
    xen-domctl create "$work/installer" >&2
    port=$(xenstore-read "/local/domain/$(xen-domctl domid "$name")/console/vnc-port")
}

explain_installer() {
    cat <<END
$name: runs its installer, with VNC on 127.0.0.1:$port. On your desktop:
    ssh -f -L $port:127.0.0.1:$port root@$(hostname) sleep 60 && vncviewer 127.0.0.1::$port
$name: when it is installed, take the ISO out, here. From then on it moves and fails over:
    xen-domctl cd-eject $name xvdc && xen-domctl enroll $name
END
}
