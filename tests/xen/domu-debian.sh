#!/bin/sh
# Which kernel, mirror and sources of packages a new Debian gets. Loop devices stand in for the volumes, and a system of a
# few files for debootstrap's. tests/lab/debootstrap.sh installs a real one.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
requires busybox debugfs losetup mkfs.ext4
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/loop-volumes.sh"
cd "$tmp"

mkdir -p system/bin system/sbin system/boot system/proc system/etc/apt system/usr/lib
ldd "$(command -v busybox)" 2>&1 | grep -o '/[^ ]*' | xargs -r cp --parents -t system
cp "$(command -v busybox)" system/bin/sh
for program in bin/cat bin/chmod bin/env bin/grep bin/mkdir bin/tar bin/test sbin/init; do ln -s /bin/sh system/$program; done
printf '#!/bin/sh\nread -r _\n' >system/bin/chpasswd
printf '#!/bin/sh\necho "$*" >>/asked\n[ ! -e /offline ]\n' >system/bin/apt-get
printf 'ID=debian\nVERSION_CODENAME=trixie\n' >system/usr/lib/os-release
echo 'deb http://mirror/debian trixie main' >system/etc/apt/sources.list
mkdir -p kernel/boot
echo CONFIG_XEN_PVH=y | tee kernel/boot/vmlinuz-6 kernel/boot/initrd.img-6 >kernel/boot/config-6
ln -s boot/vmlinuz-6 kernel/vmlinuz
ln -s boot/initrd.img-6 kernel/initrd.img
cat >bin/debootstrap <<END
#!/bin/sh
for root; do [ ! -d "\$root" ] || cd "\$root"; done
cp -a "$tmp/system/." .
case \$* in *linux-image*) cp -a "$tmp/kernel/." . ;; esac
END
# This machine's kernel may have no md.
printf '#!/bin/sh\necho "mdadm $*" >&2; exit 1\n' >bin/mdadm
sed -i 's|^esac|    lvs*lv_full_name,lv_attr) echo "loops/virgin -wi-a-----" ;;\nesac|' bin/vg-tool
chmod +x bin/* system/bin/chpasswd system/bin/apt-get
mount_point /boot
mount -t tmpfs none /boot
touch /boot/vmlinuz-1-xenU /boot/initrd.img-1-xenU
a_loop_volume web 32M
for name in virgin web_mirror0 web_mirror1; do a_loop_volume $name 16M; done

in_web() { debugfs -R "cat $1" /dev/loops/web 2>/dev/null; }
# boots KERNEL OPTION...: the guest gets one volume, and that kernel.
boots() {
    its_lines="kernel = \"$1\" disk = [ 'phy:/dev/loops/web,xvda1,w' ]"
    shift
    wipefs -q -a /dev/loops/web
    fails 0 domu_new web --no-enroll "$@"
    equal "the guest of $*" "$(grep -E '^(kernel|disk)' /etc/xen/web.cfg | paste -sd ' ')" "$its_lines"
    rm /etc/xen/web.cfg
}
mirrors_itself() {
    fails 2 domu_new web --no-enroll "$@"
    says 'mdadm --quiet --create .* /dev/loops/web_mirror0 /dev/loops/web_mirror1'
}
says() { grep -q -- "$1" err || fail "not said: $1: $(cat err)"; }
grub=/usr/lib/grub-xen/grub-i386-xen_pvh.bin
source='deb http://security.debian.org/debian-security trixie-security main'
security_list=/etc/apt/sources.list.d/security.list

echo 'by default it has its own kernel on a raid1, and the security updates'
boots $grub --suite trixie
equal 'its source' "$(in_web $security_list)" "$source"
in_web /asked | grep -v download-only | grep -q 'upgrade$' || fail "apt-get: $(in_web /asked)"
equal 'what keeps its daemons from starting' "$(in_web /usr/sbin/policy-rc.d)" ''

echo 'the security archive is out of reach'
touch system/offline
boots $grub --own-kernel --suite trixie --mirror http://mirror/debian
says 'security updates cannot be fetched now'
equal 'its source' "$(in_web $security_list)" "$source"

echo 'a kernel of the hosts'
mirrors_itself --guest-mirror
mirrors_itself --kernel /boot/vmlinuz-1-xenU
boots /boot/vmlinuz-1-xenU --raid1 --ramdisk /boot/initrd.img-1-xenU --suite trixie
equal 'its source' "$(in_web $security_list)" "$source"

echo 'a template without a kernel'
mkfs.ext4 -q -F -d system /dev/loops/virgin
mirrors_itself --from loops/virgin
says 'has no kernel for PVH'
boots /boot/vmlinuz-1-xenU --from loops/virgin --raid1
equal 'its source' "$(in_web $security_list)" "$source"

echo 'a template with a kernel, and with a source of security updates'
echo 'deb http://mirror/debian-security trixie-security main' >>system/etc/apt/sources.list
cp -a kernel/. system
mkfs.ext4 -q -F -d system /dev/loops/virgin
boots $grub --from loops/virgin
equal 'its second source' "$(in_web $security_list)" ''
mirrors_itself --from loops/virgin --guest-mirror
