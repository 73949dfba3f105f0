#!/bin/sh
# An OVA with two disks becomes a guest in a VLAN, which moves and fails over.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/images.sh"
domain=erp data='dd if=/root/data iflag=direct bs=1M status=none | md5sum; md5sum </dev/xvdb'
steps_are "$@" <<END
setup
imported
moved imported
failed_over imported
taken imported
END

# This machine's kernel need not have VLANs, so its own card gets the tags from a relay.
in_vlan() {
    "$LAB" net ip address del 192.0.2.254/24 dev public
    start relay "$LAB" net "$top/tests/lib/bin/vlan-relay" 30 tagged plain
    wait_for 10 "$LAB" net ip address add 192.0.2.254/24 dev plain
    "$LAB" net sh -c 'ip link set tagged master public up && ip link set plain up'
}

imported() {
    in_vlan
    qemu-img convert "$cloud/small.qcow2" "$tmp/disk1"
    head -c 8M /dev/urandom >"$tmp/disk2"
    for n in 1 2; do qemu-img convert -f raw -O vmdk -o subformat=streamOptimized "$tmp/disk$n" "$tmp/shop-disk$n.vmdk"; done
    tar -c -C "$top/tests/golden/domu" shop.ovf -C "$tmp" shop-disk1.vmdk shop-disk2.vmdk | on node1 'cat >/root/erp.ova'
    # The image does not tell that its kernel can do PVH.
    example --on "$here" domu-new.8 ova 's/$/ --boot pvh --no-enroll/'
    for host in node1 node2; do
        on $host 'sync /dev/vdc'
        for disk in 1:erp 2:erp_disk2; do
            extent=$(on $host 'vg-tool lvs -a -o lv_name,devices' | sed -n "s,.*${disk#*:}_rimage.* /dev/vdc(\([0-9]*\)).*,\1,p")
            cmp -n "$(wc -c <"$tmp/disk${disk%:*}")" -i "0:$((4 * extent + 1))M" "$tmp/disk${disk%:*}" "$LAB_DIR/$host/vdc.img"
        done
    done
    on node1 'xen-domctl enroll erp'
    answers
    equal 'its processors and its address' "$(guest 'nproc; cat /sys/class/net/eth0/address' | xargs)" '2 00:50:56:9a:0b:0c'
    writes_data last
}

# The other host uses that VLAN itself, and so cannot protect the guest.
taken() {
    # shellcheck disable=SC2016 # for the host
    on "$other" 'ip link add own link xenbr0 type vlan id 30 && ip link del $(ls /sys/class/net/xenbr0v30/brif)'
    await "$here" 120 "xen-domctl explain erp | grep xenbr0v30 && cluster-stat --check | grep erp"
    fails 1 on "$here" "xen-domctl migrate erp $other"
    grep 'this host uses VLAN [0-9]* on its interface own' "$tmp/err"
    on "$other" 'ip link del own'
    moved
}

run_steps located
