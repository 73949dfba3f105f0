# Sourced by domu-new: guests that come from a disk image or from an installer. The host never mounts their disks.
# shellcheck shell=sh disable=SC2154,SC2034,SC2016 # variables are domu-new's; jq has its own

# Checks the images before anything is created, and fills in what the options leave open. Needs $work.
open_images() {
    needs qemu-img qemu-utils
    [ -n "$boot" ] || needs grub-fstest grub-common
    eval "set -- $repeated"
    for given; do [ ! -b "$given" ] || check_unmounted "$given"; done
    [ ! -t 2 ] || say 'checking the images; an OVA or OVF with a manifest is read whole for that'
    set -- -- "$work" "$@"
    [ -n "$boot" ] || set -- --look "$@"
    long xen-domctl new-machine "$@" >"$work/machine" || exit 2
    answer=$(machine '.hardware as $it | @sh "least=\(.disks[0].bytes / 1048576 | ceil) count=\(.disks | length)
        found_boot=\(.system.boot // "") has_cloud_init=\(.system.has_cloud_init) is_windows=\($it.is_windows)
        own_memory=\($it.memory // "") own_vcpus=\($it.vcpus // "") left_out=\($it.left_out // [] | unique | join(", "))",
        ($it.cards // empty | @sh "own_cards=\(length) own_macs=\(map(.mac) | join(","))
        is_unplugged=\(any(.is_unplugged))
        networks=\(map(.network + if .is_unplugged then " but unplugged" else "" end)
            | if (unique | length) > 1 then join(", ") else "" end)")')
    is_unplugged=false
    eval "$answer"
    [ "$is_unplugged" = false ] || say "one of the guest's NICs was unplugged, and will be connected"
    [ "${size:=$least}" -ge "$least" ] || die "--size: is too small, because the first disk has ${least}M"
    : "${memory:=$own_memory}" "${vcpus:=$own_vcpus}"
    [ -n "$boot" ] || say "chose --boot ${boot:=$found_boot} for this image"
    [ -z "$left_out" ] || say "the guest will lack $left_out"
    [ "$is_windows$windows" != true ] || say 'the guest is described as Windows; if it is Windows, import it with --windows'
    [ "$boot" = pvh ] || [ "$count" -le 3 ] || say "without Xen's drivers the guest sees only xvda to xvdd"
}
machine() { jq -r "$1" "$work/machine"; }

check_unmounted() {
    for device in $(lsblk -nrpo NAME -- "$1"); do
        ! findmnt -O rw -S "$device" >/dev/null || die "$1: could change during the copy: unmount $device first"
    done
}

open_iso() {
    [ -f "$iso" ] || die "--iso $iso: no such file"
    iso=$(readlink -f -- "$iso")
    check_plain --iso "$iso"
    case $(blkid -p -o value -s TYPE "$iso") in iso9660 | udf) ;; *) die "--iso $iso: not the image of a CD; for a disk use --image" ;; esac
    [ -n "$size" ] || die '--iso needs the --size of the disk to install on'
}

# create_whole_disk LV BYTES VDEV: a disk that the guest partitions.
create_whole_disk() {
    create_mirror "$2" "$vg/$1"
    # Xen's emulated disks, and the partition tables in images, count in sectors of 512 bytes.
    [ "$(blockdev --getss "/dev/$vg/$1")" != 4096 ] ||
        refuse "$vg: has sectors of 4096 bytes, from which no image or installer boots: choose another group with --vg"
    domain_disks="${domain_disks:+$domain_disks, }'phy:/dev/$vg/$1,$3,w'"
}

volume_of() { if [ "$1" = 1 ]; then echo "$name"; else echo "${name}_disk$1"; fi; }

# All volumes are made before the first copy, so that no copy is in vain if the group is too small.
import_images() {
    letters=abc$([ -n "$wants_seed" ] || echo d)efghijklmnopqrstuvwxyz
    for index in $(seq "$count"); do
        [ "$index" = 1 ] || size=$(machine ".disks[$index - 1].bytes / 1048576 | ceil")
        create_whole_disk "$(volume_of "$index")" $((size << 20)) "xvd$(echo "$letters" | cut -c "$index")"
    done
    [ -z "$wants_seed" ] || create_seed
    if [ -t 2 ]; then set -- -p; else set --; fi
    for index in $(seq "$count"); do
        eval "$(machine ".disks[$index - 1]"' | @sh "source=\(.source // "") shown=\(.name) format=\(.format) bytes=\(.bytes)"')"
        [ -n "$source" ] || continue
        say "copying $shown ($format, $((bytes + 1048575 >> 20))M)"
        device=/dev/$vg/$(volume_of "$index")
        # A new volume is erased, so the image's holes cost nothing. A split disk can have over 1,024 files.
        long sh -c 'ulimit -n "$(ulimit -Hn)"; exec qemu-img convert -n --target-is-zero -W -t none -O raw "$@"' sh \
            "$@" "$source" "$device" >&2 || die "$shown: cannot be copied"
        sync "$device"
    done
}

# Starts the guest here with the ISO in its drive. Its file has an empty drive, because other hosts lack the ISO.
start_installer() {
    (medium=$iso && print_domain) >"$work/installer"
    # Exit status 1 means that the domain does not run.
    # shellcheck disable=SC2016 # for that shell
    on_failure sh -c 'xen-domctl destroy "$0" || [ $? = 1 ]' "$name"
    xen-domctl create "$work/installer" >&2
}

explain_installer() {
    cat <<END
$name: runs its installer, with VNC on a socket of root's. On your desktop:
    ssh -f -L 5990:/run/xen-domctl/$name.vnc root@$(hostname) sleep 60 && vncviewer 127.0.0.1::5990
$name: when it is installed, take the ISO out, here. From then on it moves and fails over:
    xen-domctl cd-eject $name xvdc && xen-domctl enroll $name
END
}
