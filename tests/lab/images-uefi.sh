#!/bin/sh
# The firmware of `scripts/package --ovmf' starts the boot loader of an imported guest. Under emulation that loader then
# reads 2 KB a second, so the kernel is not waited for.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/images.sh"
domain=pc
steps_are "$@" <<END
setup
firmware
imported firmware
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
    wait_for 600 has_started_loader
}
has_started_loader() { locate pc && on "$here" 'grep -a "BdsDxe: starting .*HARDDISK" /var/log/xen/console/guest-pc.log'; }

run_steps located
