#!/bin/sh
# The other ways to a guest with its own kernel: an installer, a template with a kernel, and the conversion of a guest.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the guest
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/images.sh"
domain=desk
steps_are "$@" <<END
setup
installed
debians_installer
a_small_template
own_kernel a_small_template
converted a_small_template
END

# The installer is a boot sector. It writes itself to the disk, with the number of the drive that it has booted from at byte 400.
installed() {
    here=node2
    mkdir "$tmp/cd"
    printf '\61\300\216\330\216\300\210\26\220\175\270\1\3\273\0\174\271\1\0\272\200\0\315\23\364\353\375' >"$tmp/cd/sector"
    truncate -s 510 "$tmp/cd/sector"
    printf '\125\252' >>"$tmp/cd/sector"
    genisoimage -quiet -no-emul-boot -b sector "$tmp/cd" | on node2 'cat >/root/installer.iso'
    example --on "$here" domu-new.8 iso >"$tmp/said"
    screen=$(sed -n 's/.* -L [0-9]*:\([^ ]*\) .*/\1/p' "$tmp/said")
    on node2 "socat -u UNIX:$screen,readbytes=4 - | grep RFB"
    has_booted_from e0
    example --on "$here" domu-new.8 eject
    equal 'what differs from its file' "$(on node2 'xen-domctl show --json desk' | jq -c .differences)" '[]'
    wait_for 60 is_whole desk
    on node2 'xen-domctl migrate desk node1'
    here=node1
    on node1 'xen-domctl destroy desk && xen-domctl create desk'
    has_booted_from 80
    legs_in_sync_are_equal
    on node1 'xen-domctl remove --force --volumes desk'
}
has_booted_from() { await "$here" 120 "dd if=/dev/vg/desk count=1 iflag=direct | od -An -tx1 -j400 -N1 | grep $1"; }

# Under emulation the BIOS reads 20 KB a second from xl's drive, and would need 45 minutes. So the installer starts again
# from a drive with AHCI.
debians_installer() {
    "$LAB" push node2 "$("$top/tests/lab/image/extra" installer)/installer.iso" /root/
    on node2 'domu-new debian --iso /root/installer.iso --size 8M --memory 600 && xen-domctl destroy debian'
    on node2 'sed -i s,pty,file:/run/screen.log, /etc/xen/debian.cfg && cat >>/etc/xen/debian.cfg' <<'END'
device_model_args = [ "-device", "ahci,id=fast", "-device", "ide-cd,bus=fast.0,drive=cd,bootindex=0",
    "-drive", "if=none,id=cd,format=raw,readonly=on,file=/root/installer.iso" ]
END
    on node2 'xen-domctl create debian'
    between_looks=20
    wait_for 300 first_screen
    first_screen
    between_looks=3
    legs_in_sync_are_equal
    on node2 'xen-domctl remove --force --volumes debian'
}
first_screen() { on node2 "grep -aoE 'Select a language|Entering low memory mode' /run/screen.log"; }

# a_small_template: vg/small has Debian's kernel and ramdisk. Its init runs /typed, and prints the kernel's arguments.
a_small_template() {
    here=node2
    on node2 'set -e; vg-tool lvcreate -q -y -n small -L 48M vg /dev/vdc; mkfs.ext4 -q -b 4096 /dev/vg/small; mount /dev/vg/small /mnt; cd /mnt
        mkdir bin sbin boot dev proc sys run; cat >boot/vmlinuz-1; cp /boot/initrd.img-debian boot/initrd.img-1
        ln -s boot/vmlinuz-1 vmlinuz; ln -s boot/initrd.img-1 initrd.img; echo CONFIG_XEN_PVH=y >boot/config-1
        cp /usr/bin/busybox bin/; for name in sh test cat mkdir chmod grep mount sleep poweroff; do ln -s busybox bin/$name; done' \
        <"$("$top/tests/lab/image/extra" boot)/vmlinuz"
    on node2 'cat >/mnt/sbin/init; chmod +x /mnt/sbin/init; umount /mnt; vg-tool lvchange -an vg/small' <<'END'
#!/bin/sh
mount -o remount,rw /
printf '#!/bin/sh\nexec /bin/poweroff -f\n' >/sbin/poweroff
chmod +x /sbin/poweroff
sh /typed
mount -o remount,ro /
echo "booted with $(cat /proc/cmdline)"
while sleep 1000; do :; done
END
}
small="--from vg/small --memory 224 --extra '$guest_arguments' --no-enroll"
# has_booted NAME PATTERN: only GRUB gives a kernel the argument BOOT_IMAGE.
has_booted() { await node2 300 "grep -a 'booted with $2' /var/log/xen/console/guest-$1.log"; }

own_kernel() {
    on node2 "domu-new own $small && xen-domctl create own"
    has_booted own 'BOOT_IMAGE=/vmlinuz .* nowatchdog'
    legs_in_sync_are_equal
    on node2 'xen-domctl remove --force --volumes own'
}

# A guest with md and the host's kernel. The template has what apt would install.
converted() {
    here=node2
    example --print domu-new.8 own-kernel '/^guest/!d; s/^guest# \(apt-get.*&& \)*//' |
        on node2 "domu-new web --guest-mirror $small --ramdisk /boot/initrd.img-debian --run 'cat >/typed'"
    on node2 'xen-domctl create web && xen-domctl enroll web'
    has_booted web root=
    example --on "$here" domu-new.8 own-kernel '/^guest/d'
    has_booted web BOOT_IMAGE=/vmlinuz
    on node2 'xen-domctl remove --force --volumes web'
}

run_steps located
