#!/bin/sh
# A cloud image is imported as a PVH guest with its own kernel. It gets a new kernel, grows and moves.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/images.sh"
domain=shop
steps_are "$@" <<END
setup
imported
upgraded imported
grown imported
moved imported
END

imported() {
    here=node1
    example --on "$here" domu-new.8 import
    answers
    equal 'the guest' "$(guest 'cat /sys/hypervisor/guest_type /etc/hostname /etc/greeting' | xargs)" 'PVH shop hello'
    [ "$(guest cat /sys/class/block/xvda1/size)" -gt $((280 << 11)) ] || fail 'the root has not grown'
    wait_for 60 guest systemctl is-active feed-xen-watchdog
    # It has done its work, and would take half of each further boot.
    guest touch /etc/cloud/cloud-init.disabled
    writes_data last
}

upgraded() {
    new_kernel=$(dpkg-deb -f "$cloud/kernel.deb" Package | sed s/linux-image-//)
    [ "$(guest uname -r)" != "$new_kernel" ] || fail 'the image has the new kernel already'
    guest 'cat >/root/kernel.deb' <"$cloud/kernel.deb"
    example --on "$here" domu-new.8 upgrade
    answers
    equal 'the kernel' "$(guest uname -r)" "$new_kernel"
    writes_data last
}

grown() {
    wait_for 120 is_whole "$domain"
    blocks=$(guest stat -f -c %b /)
    example --on "$here" domu-new.8 grow
    [ "$(guest stat -f -c %b /)" -gt $((blocks + 7000)) ] || fail 'the file system has not grown'
}

run_steps located
