# Sourced by domu-new: installs Debian on a new mirror, with debootstrap or from a template.
# shellcheck shell=sh disable=SC2154,SC2034 # variables are domu-new's

# Activates the template exclusively, so that no other host changes it during the copy. Sets $fs and $bytes.
open_template() {
    state=$(VG_TOOL_PLAIN=1 vg-tool lvs --noheadings -o lv_full_name,lv_attr | awk -v from="$from" '$1 == from { print substr($2, 5, 2) }')
    [ -n "$state" ] || die "--from $from: no such volume: see vg-tool lvs"
    [ "$state" != ao ] || refuse "$from: is in use, and a copy would not be consistent: unmount it, or use a snapshot of it"
    [ "$state" = a- ] || at_end vg-tool lvchange -an "$from"
    vg-tool lvchange -q -K -aey "$from"
    bytes=$(blockdev --getsize64 "/dev/$from")
    fs=$(blkid -p -o value -s TYPE "/dev/$from") || :
    case $fs in ext[234] | xfs) ;; *) die "$from: has ${fs:-no file system}, and not ext4 or xfs" ;; esac
}

# Whether the system on $root has a kernel package that GRUB for Xen can boot.
has_pvh_kernel() {
    version=$(readlink "$root/vmlinuz") || :
    version=${version##*vmlinuz-}
    [ -L "$root/initrd.img" ] && has "/boot/vmlinuz-$version" && has "/boot/initrd.img-$version" &&
        has "/boot/config-$version" && grep -qx CONFIG_XEN_PVH=y "$root/boot/config-$version"
}

# Decides whose kernel the guest boots. Sets $own_kernel and $boot, or $kernel and $ramdisk.
choose_kernel() {
    [ -z "$kernel" ] || return 0
    if [ -n "$from" ] && [ -z "$own_kernel" ]; then
        # Without the read-only loop device, even this mount could change the template. ext4 reads ext2 and ext3 too.
        case $fs in xfs) driver=xfs ;; *) driver=ext4 ;; esac
        mount_root "/dev/$from" "$driver" ro,loop,norecovery
        ! has_pvh_kernel || own_kernel=1
        undo_step "$root_step"
    else
        own_kernel=1
    fi
    if [ -n "$own_kernel" ]; then
        boot=pvh
        check_boot
    else
        find_kernel
        say "$from: has no kernel for PVH, so the guest boots the hosts' $kernel; linux-image-cloud-amd64 in the template would change that"
    fi
}

# Decides who mirrors the disk. Sets $raid1 if the hosts do.
choose_mirror() {
    if [ -n "$own_kernel" ]; then
        # A boot loader does not know which half of a guest's mirror is stale.
        raid1=1
    elif [ -z "$guest_mirror$disks" ] && [ "$(cluster-stat --json 2>/dev/null | jq '.members | length')" = 1 ]; then
        # Only a raid1 can begin with one copy.
        raid1=1
    fi
    [ -n "$raid1" ] || needs mdadm mdadm
}

# Sets $size, and $least to the size that a copy of the template needs.
size_for_template() {
    # An md mirror needs 1 MiB more, for its superblock and bitmap after the file system.
    least=$(((bytes + 1048575 >> 20) + (raid1 ? 0 : 1)))
    [ "${size:=$least}" -ge "$least" ] || die "--size: a copy of $from needs ${least}M"
}

# Creates the guest's disk. Sets $device to its block device, and $domain_disks to its entries for the domain file.
create_disk() {
    if [ -n "$raid1" ]; then
        create_mirror $((size << 20)) "$vg/$name"
        device=/dev/$vg/$name domain_disks="'phy:/dev/$vg/$name,xvda1,w'"
        return
    fi
    create_mirror $((size << 20)) "$vg/${name}_mirror0" "$vg/${name}_mirror1"
    array=/dev/md/$program-$$
    at_end stop_array "$array"
    array_step=$step
    # --assume-clean skips the first resync: the guest reads only blocks that were written to both halves. Metadata 1.0
    # puts the superblock at the end, so each half is also a plain file system: see "Rescue a guest" in fivenines-paper(7).
    mdadm --quiet --create "$array" --run --level=1 --raid-devices=2 --metadata=1.0 --bitmap=internal --assume-clean \
        --homehost=any --name=root "/dev/$vg/${name}_mirror0" "/dev/$vg/${name}_mirror1"
    device=$array domain_disks="'phy:/dev/$vg/${name}_mirror0,xvda1,w', 'phy:/dev/$vg/${name}_mirror1,xvda2,w'"
}

# mount_root DEVICE TYPE OPTIONS: mounts the file system on $root, until `undo_step $root_step'.
mount_root() {
    root=$(realpath "$work").root
    at_end remove_mount "$root"
    root_step=$step
    mkdir -m 700 "$root"
    # Without nouuid, XFS refuses to mount a copy while another file system with the same UUID is mounted.
    if [ "$fs" = xfs ]; then mount -t xfs -o "$3,nouuid" "$1" "$root"; else mount -t "$2" -o "$3" "$1" "$root"; fi
}

# changes DEVICE: prints the kernel's write counters for the device. They show any write on this host, such as from a
# domain that has started meanwhile.
changes() {
    counters=/sys/dev/block/$((0x$(stat -L -c %t "$1"))):$((0x$(stat -L -c %T "$1")))
    awk 'NF == 2 { print $2 } NF > 2 { print $7, $14 }' "$counters/inflight" "$counters/stat"
}

clone() {
    say "copying $from"
    before=$(changes "/dev/$from")
    long "$lib/copy" "$program: $from" "$bytes" "/dev/$from" "$device" || die "$from: cannot be copied"
    [ "$(changes "/dev/$from")" = "$before" ] || refuse "$from: has changed while it was copied: use a snapshot of it"
    if [ "$size" != "$least" ] && [ "$fs" != xfs ]; then
        long e2fsck -f -p "$device" >"$work/log" 2>&1 || [ $? = 1 ] || die "$from: is damaged: $(cat "$work/log")"
        long resize2fs "$device" >"$work/log" 2>&1 || die "$(cat "$work/log")"
    fi
    mount_root "$device" "$fs" rw
    [ "$size" = "$least" ] || [ "$fs" != xfs ] || xfs_growfs "$root" >/dev/null
    add_security_source
}

bootstrap() {
    long "mkfs.$fs" -q "$device"
    mount_root "$device" "$fs" rw
    [ -n "$suite" ] || suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release 2>/dev/null) || :
    packages=udev,ifupdown${include:+,$include}
    # A guest's clock drifts, whatever its host does. Time services conflict, and this one needs systemd.
    case ,$include, in *,chrony,* | *,ntp,* | *,ntpsec,* | *,openntpd,* | *,sysvinit-core,*) ;; *) packages=$packages,systemd-timesyncd ;; esac
    [ -n "$raid1" ] || packages=$packages,mdadm
    [ "$fs" != xfs ] || packages=$packages,xfsprogs
    # Debian 13's smaller variants have no fsck.ext4 and no resize2fs.
    [ -z "$variant" ] || [ "$fs" = xfs ] || packages=$packages,e2fsprogs
    [ -n "$ip" ] || packages=$packages,isc-dhcp-client
    [ -z "$own_kernel" ] || packages=$packages,linux-image-cloud-amd64
    [ -z "$keys" ] || packages=$packages,openssh-server
    long debootstrap ${variant:+"--variant=$variant"} --include="$packages" "${suite:-stable}" "$root" ${mirror:+"$mirror"} >&2 || {
        tail -n 10 "$root/debootstrap/debootstrap.log" >&2 || :
        die 'debootstrap has failed'
    }
    rm -f "$root"/var/cache/apt/archives/*.deb
    add_security_source
    ! has "$security_list" || install_security_updates
    password=$(head -c 12 /dev/urandom | base64)
    echo "root:$password" | in_guest chpasswd
}

configure() {
    [ -e "$root/sbin/init" ] || [ -L "$root/sbin/init" ] || die 'the new system has no /sbin/init'
    [ -n "$raid1" ] || in_guest sh -c 'command -v mdadm && command -v udevadm' >/dev/null ||
        say 'the guest lacks mdadm or udev: it will not take a returned disk back into its mirror'
    uuid=$(blkid -p -o value -s UUID "$device")
    set_names
    set_network
    set_root
    [ -n "$raid1" ] || set_mirror
    set_console
    in_guest sh <"$lib/guest-setup" || say "the guest will run without Xen's watchdog"
    [ -z "$keys" ] || add_keys
    if [ -n "$own_kernel" ]; then set_menu; else add_modules; fi
    [ -z "$run" ] || long chroot "$root" sh -c "$run" >&2 || die "--run: the command has failed: $run"
    [ -z "$own_kernel" ] || in_guest test -e /vmlinuz || die 'the new system has no /vmlinuz: install linux-image-cloud-amd64 in it'
}

install_debian() {
    [ -z "$from" ] || open_template
    choose_kernel
    choose_mirror
    if [ -n "$from" ]; then size_for_template; else : "${size:=4096}" "${fs:=ext4}"; fi
    create_disk
    if [ -n "$from" ]; then clone; else bootstrap; fi
    configure
    undo_step "$root_step"
    [ -n "$raid1" ] || undo_step "$array_step"
}
