# Sourced by domu-new: how the guest boots, and its domain file. $boot is pvh, bios or uefi, or empty for a kernel of the host.
# shellcheck shell=sh disable=SC2154,SC2034 # variables are domu-new's

grub=/usr/lib/grub-xen/grub-i386-xen_pvh.bin
qemu=/usr/libexec/xen-qemu-system-i386
ovmf=/usr/share/fivenines/OvmfXen.fd

find_kernel() {
    [ -n "$kernel" ] || kernel=$(printf '%s\n' /boot/vmlinuz-*-xenU | sort -V | tail -n 1)
    [ "$kernel" != '/boot/vmlinuz-*-xenU' ] || kernel=/boot/vmlinuz-$(uname -r)
    [ -n "$ramdisk" ] || ramdisk=${kernel%/*}/initrd.img-${kernel##*/vmlinuz-}
    case $kernel in /*) [ -f "$kernel" ] ;; *) false ;; esac || die "$kernel: no such kernel: give its full path with --kernel"
    case $ramdisk in /*) [ -f "$ramdisk" ] ;; *) false ;; esac || die "$ramdisk: no such file: give its full path with --ramdisk"
}

# needs_file PATH PACKAGE
needs_file() { [ -f "$1" ] || die "$1 is missing: apt-get install $2, on every host"; }

check_boot() {
    case $boot in
        pvh) needs_file "$grub" grub-xen-host ;;
        bios) needs_file /usr/share/seabios/bios-256k.bin 'qemu-system-xen seabios' ;;
        uefi) check_firmware ;;
        *) die "--boot $boot: neither pvh, bios nor uefi" ;;
    esac
    [ "$boot" = pvh ] || [ -f "$qemu" ] || say "$qemu is missing, so the guest cannot start here: apt-get install qemu-system-xen, on every host"
    [ "$boot" = uefi ] || [ -z "$firmware" ] || say "--firmware is not used, because the guest boots as $boot: see --boot uefi"
    [ "$boot$windows" != pvh1 ] || die '--windows needs an emulated PC: --boot bios or uefi'
}

check_firmware() {
    remedy='install fivenines-ovmf on every host, see domu-new(8)'
    [ -n "$firmware" ] || [ -f "$ovmf" ] || die "UEFI needs --firmware, because Debian's OVMF does not run on Xen; or $remedy"
    case ${firmware:=$ovmf} in /*) [ -f "$firmware" ] ;; *) false ;; esac || die "--firmware $firmware: no such file: give its full path"
    # That release took Xen's drivers out.
    if dpkg-query -L ovmf 2>/dev/null | grep -qxF -- "$(readlink -f "$firmware")" &&
        dpkg --compare-versions "$(dpkg-query -W ovmf | cut -f 2)" ge 2021.08; then
        die "--firmware $firmware: Debian's OVMF does not run on Xen: $remedy"
    fi
}

print_machine() {
    case $boot in
        '') printf 'kernel = "%s"\nramdisk = "%s"\n' "$kernel" "$ramdisk" ;;
        pvh) printf 'type = "pvh"\nkernel = "%s"\n' "$grub" ;;
        *) printf 'type = "hvm"\nserial = "pty"\nvga = "stdvga"\nvnc = 1\n' ;;
    esac
    [ "$boot" != uefi ] || printf 'bios = "ovmf"\nbios_path_override = "%s"\n' "$firmware"
    # The CD boots only while the disk cannot.
    [ -z "$iso" ] || echo 'boot = "cd"'
    # With a tablet, the guest's pointer follows that of the VNC viewer.
    [ -z "$iso$windows" ] || echo 'usbdevice = [ "tablet" ]'
    [ -z "$windows" ] || printf 'guest_os = "windows"\nviridian = 1\nlocaltime = 1\n'
}

print_domain() {
    drive="\"vdev=xvdc,access=r,devtype=cdrom,target=$medium\""
    cat <<END
name = "$name"
$(print_machine)
memory = $memory
vcpus = $vcpus
vif = [ $vifs ]
disk = [ $domain_disks${iso:+, $drive} ]
END
    if [ -z "$boot" ]; then
        # Find the root by UUID, because the host's ramdisk does not know the guest's array and gives it an arbitrary name.
        if [ -n "$raid1" ]; then root_device=/dev/xvda1; else root_device=UUID=$uuid; fi
        printf 'root = "%s ro"\nextra = "%s"\n' "$root_device" "net.ifnames=0 fsck.repair=yes${extra:+ $extra}"
    fi
    # check_address_is_free reads this line in the files of all releases, so it must not be reworded.
    [ -z "$address" ] || echo "# domu-new gave it the address $address."
    # If the hosts' processors differ, limit the guest to the CPU features that all hosts have.
    xen-domctl cpuid
}
