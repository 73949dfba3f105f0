#!/bin/sh
# apt and dpkg do not remove what an enrolled domain boots from. They are this machine's, in a throwaway copy of it that
# has only the packages of this test.
# Slow.
# shellcheck disable=SC2016 # commands for other shells
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
requires apt-get dpkg-deb
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"

layer=$(mktemp -d) && root=$layer/root
mount -t tmpfs none "$layer"
cleanup "umount -Rl $layer; rmdir $layer"
mkdir "$layer/upper" "$layer/work" "$root"
mount -t overlay -o "lowerdir=/,upperdir=$layer/upper,workdir=$layer/work" none "$root" || skip 'needs overlayfs'
for path in /dev /proc "$tmp" "$top" "$BIN"; do mkdir -p "$root$path" && mount --bind "$path" "$root$path"; done
for path in /boot /etc/apt /etc/kernel /var/lib/apt /var/lib/dpkg /var/cache/apt; do mkdir -p "$root$path" && mount -t tmpfs none "$root$path"; done
mkdir -p "$root/etc/apt/apt.conf.d" "$root/etc/apt/preferences.d" "$root/var/lib/dpkg/info" "$root/var/lib/dpkg/updates"
: >"$root/var/lib/dpkg/status"
cp /etc/apt/apt.conf.d/01autoremove "$root/etc/apt/apt.conf.d/"
"$top/scripts/install" DESTDIR="$root" BUILT="$BIN" PARTS=xen

# Both hosts have this root. apt runs on the first one, and the domains are enrolled on the second.
on() {
    on_host=$1 state=/var/lib/xen-keeper
    shift
    [ "$on_host" = 1 ] || state=$tmp/h2/lib
    chroot "$root" env PATH="$tools:/usr/sbin:/usr/bin:/sbin:/bin" CLUSTER_SOCKET="$tmp/$on_host.sock" XL_STATE="$tmp/h$on_host/xl" \
        XEN_DOMCTL_RUN="$tmp/h$on_host/run" XEN_KEEPER_RUN="$tmp/h$on_host/keeper" XEN_KEEPER_STATE="$state" \
        VG_HOST="$on_host" VG_STATE="$tmp/vg" "$@"
}
# package NAME VERSION FILE: builds $tmp/NAME.deb. A kernel has the hooks and the ramdisk that Debian's have.
package() {
    tree=$tmp/$1-$2 release=${3#/boot/vmlinuz-}
    mkdir -p "$tree/DEBIAN" "$tree${3%/*}"
    echo "$1" >"$tree$3"
    printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: test\nDescription: test\n' "$1" "$2" >"$tree/DEBIAN/control"
    if [ "$release" != "$3" ]; then
        printf '#!/bin/sh\n: >/boot/initrd.img-%s\n' "$release" >"$tree/DEBIAN/postinst"
        printf '#!/bin/sh\n[ "$1" != remove ] || run-parts --exit-on-error --arg=%s --arg=%s /etc/kernel/prerm.d\n' "$release" "$3" >"$tree/DEBIAN/prerm"
        printf '#!/bin/sh\n[ "$1" != remove ] || rm /boot/initrd.img-%s\n' "$release" >"$tree/DEBIAN/postrm"
        chmod +x "$tree"/DEBIAN/p*
    fi
    dpkg-deb -Znone --build "$tree" "$tmp/$1.deb" >/dev/null
}
installed() { on 1 dpkg-query -W -f '${db:Status-Status} ${Package}\n' | sed -n 's/^installed //p' | sed 's/linux-image-6.1.0-//' | xargs; }
says() { grep -qF -- "$1" "$tmp/err" || fail "not said: $1: $(cat "$tmp/out" "$tmp/err")"; }
# enroll NAME LINES
enroll() {
    printf 'name = "%s"\nmemory = 64\n%s\n' "$1" "$2" >"$tmp/$1.cfg"
    on 2 xen-domctl enroll "$tmp/$1.cfg"
}
keeps() { grep -q "$1" "$root/var/lib/xen-keeper/boot-files"; }

for number in 1 2 3 4 5; do package "linux-image-6.1.0-$number-amd64" "6.1.$number" "/boot/vmlinuz-6.1.0-$number-amd64"; done
package grub-xen++ 1 /usr/lib/grub-xen/pvh.bin
on 1 sh -c 'dpkg -i "$0"/*.deb && apt-mark auto $(dpkg-query -W -f "\${Package} ")' "$tmp" >/dev/null
ln -s vmlinuz-6.1.0-2-amd64 "$root/boot/vmlinuz-6.1-xenU"
cluster_of 2
enroll web 'kernel = "/boot/vmlinuz-6.1.0-1-amd64"'
enroll db 'kernel = "/boot/vmlinuz-6.1-xenU"'
enroll mail 'kernel = "/usr/lib/grub-xen/pvh.bin"'
wait_for 20 keeps mail
# These files outlast an upgrade.
grep -qxF "$(printf '/usr/lib/grub-xen/pvh.bin\tgrub-xen++\tmail')" "$root/var/lib/xen-keeper/boot-files"
grep -qxF 'APT::NeverAutoRemove:: "^grub-xen[+][+]$";' "$root/var/lib/xen-keeper/apt.conf"

echo 'autoremove takes only the old kernel that no domain names'
on 1 apt-get -y autoremove
all='grub-xen++ 1-amd64 2-amd64 4-amd64 5-amd64'
equal packages "$(installed)" "$all"

echo 'apt and dpkg refuse an explicit purge'
fails 100 on 1 apt-get -y purge linux-image-6.1.0-1-amd64
says 'linux-image-6.1.0-1-amd64 is needed for /boot/initrd.img-6.1.0-1-amd64, which these domains boot from: web'
fails 100 on 1 apt-get -y remove 'grub-xen*'
says 'grub-xen++ is needed for /usr/lib/grub-xen/pvh.bin, which these domains boot from: mail'
fails 1 on 1 dpkg --purge linux-image-6.1.0-2-amd64
says 'is needed for /boot/vmlinuz-6.1-xenU'
equal packages "$(installed)" "$all"

echo 'so they do while the cluster does not run, and when the keeper is one that writes no list'
fails 100 on 1 env CLUSTER_SOCKET=/nonexistent apt-get -y purge linux-image-6.1.0-1-amd64
end "$(cat "$tmp/h1/keeper.pid")"
rm "$root"/var/lib/xen-keeper/*
fails 100 on 1 apt-get -y autoremove
says 'is needed for'
on 1 apt-get -y autoremove
equal packages "$(installed)" "$all"

echo 'what cannot be refused is said'
package grub-xen++ 2 /usr/lib/grub-xen/other.bin
on 1 dpkg -i "$tmp/grub-xen++.deb" 2>"$tmp/err"
says '/usr/lib/grub-xen/pvh.bin is gone, and this host cannot start mail'
on 1 env FIVENINES_FORCE=1 apt-get -y purge linux-image-6.1.0-2-amd64 2>"$tmp/err" >&2
says '/boot/vmlinuz-6.1-xenU is gone, and this host cannot start db: apt-get install --reinstall linux-image-6.1.0-2-amd64'

echo 'a package may go when its last domain has'
keeper 1
on 2 xen-domctl unenroll web
is_free() { ! keeps web; }
wait_for 20 is_free
on 1 apt-get -y autoremove
equal packages "$(installed)" 'grub-xen++ 4-amd64 5-amd64'
