#!/bin/sh
# A small Linux is imported from an image, and moves, fails over, is rolled back and restored as an HVM guest.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/images.sh"
domain=pc
steps_are "$@" <<END
setup
imported
snapshotted imported
moved imported
backed_up imported
failed_over imported
rolled_back snapshotted
restored backed_up
removed imported
END

# The image does not tell whether the kernel can do PVH. It gets a seed, which it ignores.
imported() {
    "$LAB" push node2 "$cloud/small.qcow2" /root/
    on node2 "domu-new pc --image /root/small.qcow2 --memory 160 --ip 192.0.2.21 --no-enroll"
    # Under emulation the BIOS needs ten minutes to read a kernel by IDE, and one to clear the screen.
    on node2 'sed -i "s/stdvga/none/; s/vnc = 1/vnc = 0; hdtype = \"ahci\"/" /etc/xen/pc.cfg && xen-domctl enroll pc --prefer node2'
    answers
    equal 'its type' "$(guest cat /sys/hypervisor/guest_type)" HVM
    writes_data last
}

snapshotted() {
    writes_data monday
    example --on "$here" domu-new.8 snapshot
    writes_data last
}

rolled_back() {
    example --on "$here" domu-new.8 rollback
    has_data monday
}

backed_up() {
    writes_data backup
    example --on "$here" domu-new.8 backup
}

# node2 has the guest's file.
restored() {
    example --on node2 domu-new.8 restore
    has_data backup
    echo 'the backup boots under another name'
    writes_data last
    on node2 'xen-domctl shutdown pc && domu-restore --restic pc again && xen-domctl create again'
    has_data backup
    on node2 'xen-domctl remove --force --volumes again && xen-domctl create pc'
    has_data last
}

removed() {
    legs_in_sync_are_equal
    on node2 'xen-domctl remove --force --volumes pc'
    equal 'volumes' "$(on node1 'vg-tool lvs --noheadings -o lv_name')" ''
}

run_steps located
