#!/bin/sh
# Debian's xen-create-image works unchanged on a clustered group, with vg-tool under LVM2's names. Its guest is enrolled and moved.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
requires_root
tools=$("$top/tests/lab/image/xen-tools")
hosts_up 2 --disk 64M --disk 128M
a_group
for host in node1 node2; do
    daemon $host vg-keeper vg-keeper
    daemon $host xen-keeper xen-keeper
    daemon $host receive xen-domctl receive
done
give_lvm_names node1
on node1 'tar -C / -x' <"$tools"

# debootstrap is too slow under emulation. So the system is busybox, as a distribution without hooks.
on node1 'set -e; mkdir -p /usr/share/xen-tools/busybox.d /run/system; cd /run/system; mkdir -p bin sbin etc/ssh proc sys dev
    cp /usr/bin/busybox /usr/sbin/records bin/; for name in sh ls cp; do ln -s busybox bin/$name; done
    printf "#!/bin/sh\nexec /bin/records write --interval-ms 200 /records\n" >sbin/init; chmod +x sbin/init'
on node1 "PATH=$lvm_names:\$PATH; xen-create-image --hostname web --lvm vg --size 32M --swap 8M --memory 128M --dhcp \
    --dist busybox --arch amd64 --genpass 0 --kernel /boot/vmlinuz-xenU --initrd /boot/initrd.img-xenU \
    --install-method copy --install-source /run/system || { cat /var/log/xen-tools/web.log; exit 1; }"
equal 'its volumes' "$(on node2 'vg-tool lvs --noheadings -o lv_name,lv_size' | xargs)" 'web-disk 32.00m web-swap 8.00m'

on node1 "sed -i 's/elevator=noop/$guest_arguments/' /etc/xen/web.cfg; xen-domctl enroll /etc/xen/web.cfg --prefer node1 --copies 1"
writes node1 web
on node1 'xen-domctl migrate web node2'
writes node2 web
on node1 'test ! -e /dev/vg/web-disk'
written=$(last node2 web)
on node2 "set -e; xen-domctl destroy web; vg-tool lvchange -aey vg/web-disk; mount /dev/vg/web-disk /mnt
    records check --upto $written /mnt/records"
