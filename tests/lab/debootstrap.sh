#!/bin/sh
# domu-new runs the real debootstrap. On an emulated host that would take ten times as long, so it runs on this machine,
# which has no device-mapper: a loop device stands in for the volume.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
requires debootstrap losetup mkfs.ext4 perl
extra=$("$top/tests/lab/image/extra" debian)
. "$top/tests/lib/xen-hosts.sh"
tar -C "$tmp" -xf "$extra/mirror.tar"
: >"$tmp/initrd"
# What domu-new writes to /etc and /dev stays in this test. Without a keyring debootstrap takes the unsigned mirror.
for folder in /etc/xen /dev/debootstrap; do
    [ -d $folder ] || { mkdir $folder && cleanup "rmdir $folder"; }
    mount -t tmpfs none $folder
    cleanup "umount $folder"
done
mount -t tmpfs none /usr/share/keyrings
truncate -s 400M "$tmp/volume"
volume=$(losetup -f --show "$tmp/volume") || skip 'needs a free loop device'
cleanup "losetup -d $volume"
ln -s "$volume" /dev/debootstrap/fresh
mkdir "$tmp/bin" "$tmp/root"
cat >"$tmp/bin/vg-tool" <<'END'
#!/bin/sh
[ "$1" != pvs ] ||
    echo '{"report": [{"pv": [{"pv_name": "a", "pv_attr": "a--", "pv_free": "0", "vg_name": "debootstrap", "vg_clustered": "y"}]}]}'
END
chmod +x "$tmp/bin/vg-tool"

# The dpkg of the new system needs its own database.
PATH=$tmp/bin:$PATH at a env -u DPKG_ADMINDIR "$top/scripts/sbin/domu-new" fresh --raid1 --disks a,b --ip 192.0.2.10 \
    --kernel "$tmp/vmlinuz" --ramdisk "$tmp/initrd" \
    --suite "$("$top/tests/lab/image/release" suite)" --mirror "file://$tmp/mirror" --variant minbase --include sysvinit-core,iproute2 --no-enroll >"$tmp/out"
mount -o ro "$volume" "$tmp/root"
cleanup "umount $tmp/root"
# shellcheck disable=SC2016 # for dpkg-query
equal 'packages' "$(chroot "$tmp/root" dpkg-query -W -f '${db:Status-Abbrev}' udev ifupdown sysvinit-core)" 'ii ii ii '
equal 'its name' "$(cat "$tmp/root/etc/hostname")" fresh
equal 'its fstab' "$(cat "$tmp/root/etc/fstab")" "UUID=$(blkid -p -o value -s UUID "$volume") / ext4 defaults 0 1"
equal 'its consoles' "$(grep '^[^#].*getty' "$tmp/root/etc/inittab")" 'co:2345:respawn:/sbin/getty 38400 hvc0'
password=$(sed -n 's/^fresh: the password of root is //p' "$tmp/out")
hash=$(grep ^root: "$tmp/root/etc/shadow" | cut -d: -f2)
equal 'the password' "$(perl -e 'print crypt $ARGV[0], $ARGV[1]' -- "$password" "$hash")" "$hash"
