#!/bin/sh
# Guests with the firmware of `scripts/package --ovmf': an imported one moves, and Debian's installer shows its first screen.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/images.sh"
domain=pc
steps_are "$@" <<END
setup
firmware
imported firmware
moved imported
installer firmware
END

mkdir "$tmp/bin"
cc -shared -fPIC -o "$tmp/bin/lock.so" "$top/tests/lab/image/qemu-lock.c"
printf '#!/bin/sh\nLD_PRELOAD=%s exec %s "$@"\n' "$tmp/bin/lock.so" "$(command -v qemu-system-x86_64)" >"$tmp/bin/qemu-system-x86_64"
chmod +x "$tmp/bin/qemu-system-x86_64"
PATH=$tmp/bin:$PATH

firmware() {
    for host in node1 node2; do
        dpkg-deb --fsys-tarfile "$("$top/tests/lab/image/extra" ovmf)"/*.deb | on $host 'tar -C / -x'
    done
}

# Without its boot sector, the image is found to need UEFI.
imported() {
    qemu-img convert "$cloud/small.qcow2" "$tmp/disk"
    dd if=/dev/zero of="$tmp/disk" bs=440 count=1 conv=notrunc status=none
    "$LAB" push node2 "$tmp/disk" /root/
    on node2 'domu-new pc --image /root/disk --memory 256 --ip 192.0.2.21'
    wait_for 600 guest 'test -d /sys/firmware/efi'
    writes_data last
}

installer() {
    on node1 'xen-domctl remove --force --volumes pc' || :
    "$LAB" push node1 "$("$top/tests/lab/image/extra" installer)/installer.iso" /root/
    on node1 'domu-new desk --iso /root/installer.iso --boot uefi --size 8M --memory 640'
    await node1 900 'grep -aEo "Select a language|Entering low memory mode" /var/log/xen/console/guest-desk.log'
}

run_steps located
