#!/bin/sh
# domu-new runs the real debootstrap. On an emulated host that would take ten times as long, so it runs on this machine,
# which has no device-mapper: a loop device stands in for the volume.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
requires debootstrap grub-fstest losetup mkfs.ext4 perl python3
extra=$("$top/tests/lab/image/extra" debian)
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/loop-volumes.sh"
tar -C "$tmp" -xf "$extra/mirror.tar"
: >"$tmp/initrd"
# Without a keyring debootstrap takes the unsigned mirror.
mount -t tmpfs none /usr/share/keyrings
a_loop_volume fresh 400M
mkdir "$tmp/root"

domu_new fresh --raid1 --ip 192.0.2.10 --kernel "$tmp/vmlinuz" --ramdisk "$tmp/initrd" \
    --suite "$("$top/tests/lab/image/release" suite)" --mirror "file://$tmp/mirror" --variant minbase --include sysvinit-core,iproute2 --no-enroll >"$tmp/out" 2>"$tmp/err" ||
    fail "$(tail "$tmp/err")"
grep -q 'security updates cannot be fetched now' "$tmp/err" || fail 'no word of the archive that is out of reach'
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

echo 'with its own kernel, and a security update'
# The guest's apt gets a proxy on the other host. Its archive has a newer openssh-server.
archive=$tmp/proxy/http:/security.debian.org/debian-security
index=$archive/dists/$("$top/tests/lab/image/release" suite)-security/main/binary-amd64
mkdir -p "$index"
dpkg-deb -R "$tmp"/mirror/pool/openssh-server_*.deb "$tmp/package"
sed -i 's/^Version: .*/&+mended/' "$tmp/package/DEBIAN/control"
dpkg-deb -Zgzip -b "$tmp/package" "$archive/update.deb" >/dev/null
{
    dpkg-deb -f "$archive/update.deb"
    printf 'Filename: update.deb\nSize: %s\nSHA256: %s\n' "$(wc -c <"$archive/update.deb")" "$(sha256sum <"$archive/update.deb" | cut -c-64)"
} >"$index/Packages"
start proxy.log ip netns exec "$(ns b)" python3 -m http.server --directory "$tmp/proxy" --bind "$(address b)" 3128
cat >"$tmp/bin/debootstrap" <<END
#!/bin/sh -e
$(command -v debootstrap) "\$@"
for root; do [ ! -d "\$root" ] || cd "\$root"; done
echo 'Acquire::http::Proxy "http://$(address b):3128"; Acquire::AllowInsecureRepositories "1"; APT::Get::AllowUnauthenticated "1";' >etc/apt/apt.conf
END
chmod +x "$tmp/bin/debootstrap"
a_loop_volume own 900M
echo 'ssh-ed25519 AAAAC3 me' >"$tmp/key.pub"
domu_new own --ssh-key "$tmp/key.pub" --ip 192.0.2.11 --extra 'a;b' --suite "$("$top/tests/lab/image/release" suite)" \
    --mirror "file://$tmp/mirror" --variant minbase --include sysvinit-core --no-enroll >"$tmp/out"
mount -o ro "$volume" "$tmp/root"
cleanup "umount $tmp/root"
grub-script-check "$tmp/root/boot/grub/grub.cfg"
grep -q "linux /vmlinuz root=UUID=$(blkid -p -o value -s UUID "$volume") .* 'a;b'" "$tmp/root/boot/grub/grub.cfg" || fail 'its menu'
grub-fstest "$volume" cmp /vmlinuz "$tmp"/root/boot/vmlinuz-*-cloud-amd64
mount -t tmpfs none "$tmp/root/var/tmp"
cleanup "umount $tmp/root/var/tmp"
chroot "$tmp/root" env TMPDIR=/var/tmp lsinitramfs /initrd.img | grep xen-blkfront || fail 'its ramdisk would find no disk'
chroot "$tmp/root" dpkg-query -W openssh-server | grep -q '+mended$' || fail 'it lacks the security update'
equal 'its keys' "$(xargs <"$tmp/root/root/.ssh/authorized_keys")" 'ssh-ed25519 AAAAC3 me'
grep -q feed-xen-watchdog "$tmp/root/etc/inittab" || fail 'it has no watchdog'
