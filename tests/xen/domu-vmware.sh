#!/bin/sh
# domu-new with what comes from VMware: an OVA, an OVF, split disks and snapshots. tests/lab/images-ova.sh boots such a guest.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/imports.sh"
mkdir files
a_disk
printf GRUB | dd of=disk.raw conv=notrunc status=none
head -c 8M /dev/urandom >data.raw
qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw shop-disk1.vmdk
qemu-img convert -O vmdk -o subformat=streamOptimized data.raw shop-disk2.vmdk
ovf() { sed "$1" "$top/tests/golden/domu/shop.ovf" >shop.ovf; }
has_both() {
    cmp -n 8M disk.raw /dev/loops/shop
    cmp -n 8M data.raw /dev/loops/shop_disk2
    has_line "disk = [ 'phy:/dev/loops/shop,xvda,w', 'phy:/dev/loops/shop_disk2,xvdb,w' ]"
}

echo 'one guest with its disks, memory, processors and address'
ovf ''
tar -cf shop.ova shop.ovf shop-disk?.vmdk
tar -H pax -cf pax.ova ./shop-disk?.vmdk ./shop.ovf
iconv -t utf-16 shop.ovf >wide.ovf
sed 1d shop.ovf >comment.ovf
for image in shop.ova pax.ova wide.ovf comment.ovf; do
    imports --image $image
    has_both
    for line in 'memory = 192' 'vcpus = 2' "vif = [ 'mac=00:50:56:9a:0b:0c, bridge=xenbr0, model=e1000' ]"; do has_line "$line"; done
done
# shellcheck disable=SC2046 # its options
imports $(example --print fivenines-guide.7 ova 's/.*domu-new shop//')
refused 'at least 32M' --image shop.ova --memory 4
cp shop.cfg /etc/xen/first.cfg
fails 1 new --image shop.ova
says 'another NIC has mac=00:50:56:9a:0b:0c'
rm /etc/xen/first.cfg
imports --image shop-disk1.vmdk --image data.raw
has_both
seq 200 >shop.vmx
refused 'is not a disk image' --image shop-disk1.vmdk --image shop.vmx

echo 'only the manifest shows that a table of a disk is zeroed'
mkdir damaged
cp shop.ovf shop-disk?.vmdk damaged/
directory=$(od -An -j56 -N8 -tu8 shop-disk2.vmdk)
table=$(od -An -j$((directory * 512)) -N4 -tu4 shop-disk2.vmdk)
dd if=/dev/zero of=damaged/shop-disk2.vmdk seek=$((table)) count=1 conv=notrunc status=none
for sum in sha1sum sha256sum sha512sum; do
    $sum --tag shop.ovf shop-disk?.vmdk | tee shop.mf >damaged/shop.mf
    tar -cf whole.ova shop.ovf shop.mf shop-disk?.vmdk
    imports --image whole.ova
    refused 'shop-disk2.vmdk: differs from its checksum' --image damaged/shop.ovf
done
tar -cf damaged.ova damaged
refused 'shop-disk2.vmdk: differs from its checksum' --image damaged.ova

echo 'with the idle priority that a long import may be given'
mkdir work
equal 'how it boots' "$(chrt --idle 0 xen-domctl new-machine --look "$tmp/work" disk.raw | jq -r .system.boot)" bios

echo 'options come before the description, and two networks are not joined unasked'
unplugged='<AutomaticAllocation>false</AutomaticAllocation><Connection>VM Network</Connection>'
ovf "s,<vmw:Config,<Item><ResourceType>10</ResourceType>$unplugged</Item>&,"
refused 'different networks (VM Network, VM Network but unplugged)' --image shop.ovf
ovf 's,<vmw:Config,<Item><ResourceType>10</ResourceType><Connection>DMZ</Connection></Item>&,; s, ovf:fileRef="file2",,'
refused 'different networks (VM Network, DMZ)' --image shop.ovf
refused '--vlan 5000' --image shop.ovf --vlan ,5000
fails 2 new --image shop.ovf --vlan ,20
says 'no bridge xenbr0v20'
imports --image shop.ovf --bridge lo,xenbr9
says 'no bridge xenbr9'
says 'NIC 2 gets a new MAC address'
ip -n "$(ns a)" link add xenbr0v20 type bridge
refused '1 to 128' --image shop.ovf --vcpus 0
imports --image shop.ovf --vlan ,20 --mac ,02-00-00-00-00-0A --vcpus 4
has_line 'vcpus = 4'
has_line "vif = [ 'mac=00:50:56:9a:0b:0c, bridge=xenbr0, model=e1000', 'mac=02:00:00:00:00:0a, bridge=xenbr0v20, model=e1000' ]"
cmp -n 8M /dev/zero /dev/loops/shop_disk2

echo 'a machine with a BIOS keeps it, although its disk could boot with UEFI too'
mkdir hybrid
(
    cd hybrid
    install -D /dev/null files/EFI/BOOT/BOOTX64.EFI
    a_disk
    printf code | dd of=disk.raw conv=notrunc status=none
    qemu-img convert -O vmdk disk.raw shop-disk1.vmdk
    ovf 's, ovf:fileRef="file2",,; s,<rasd:Connection,<AutomaticAllocation>false</AutomaticAllocation>&,'
)
imports --image hybrid/shop.ovf
says 'chose --boot bios'
says 'was unplugged'
[ -e /usr/libexec/xen-qemu-system-i386 ] || says 'apt-get install qemu-system-xen'

echo 'a split disk is joined from the files beside it, and from no others'
mkdir vm
split -b 4M --numeric-suffixes=1 -a 3 --additional-suffix .vmdk disk.raw vm/split-f
descriptor() { sed "s/^RW [0-9]*/RW 8192/; $1" "$top/tests/golden/domu/split.vmdk" >vm/split.vmdk; }
descriptor ''
imports --image vm/split.vmdk
cmp -n 8M disk.raw /dev/loops/shop
refused 'one part of a split disk: import split.vmdk' --image vm/split-f001.vmdk
ln -s ../data.raw vm/link
for case in '../data.raw:outside its own directory' "$tmp/data.raw:outside its own directory" 'link:not a regular file' 'gone:needs gone in the same directory'; do
    descriptor "s,split-f002.vmdk,${case%:*},"
    refused "${case#*:}" --image vm/split.vmdk
    ovf "s,shop-disk1.vmdk,${case%:*},"
    mv shop.ovf vm/
    refused "${case#*:}" --image vm/shop.ovf
done

echo 'a machine that runs'
qemu-img convert -O vmdk -o subformat=monolithicFlat disk.raw vm/shop.vmdk
mkdir vm/shop.vmdk.lck
refused 'runs or is suspended' --image vm/shop.vmdk
rmdir vm/shop.vmdk.lck

echo 'a machine with a snapshot'
qemu-img create -q -f vmdk -b shop.vmdk -F vmdk vm/shop-000001.vmdk
for image in shop shop-flat shop-000001; do refused 'snapshots: delete or consolidate' --image vm/$image.vmdk; done
qemu-img convert -O vmdk disk.raw vm/clone-000002.vmdk
qemu-img create -q -f vmdk -b clone-000002.vmdk -F vmdk vm/clone-000001.vmdk
refused 'has clone-000001.vmdk beside it' --image vm/clone-000002.vmdk
qemu-img convert -O qcow2 disk.raw vm/base.qcow2
qemu-img create -q -f qcow2 -b "$tmp/vm/base.qcow2" -F qcow2 vm/base.pre-24.04
refused 'has base.pre-24.04 beside it' --image vm/base.qcow2
mv vm/base.pre-24.04 vm/another.qcow2
imports --image vm/base.qcow2
# virtualbox DIGIT: a disk whose parent's UUID begins with it.
virtualbox() {
    qemu-img convert -O vmdk disk.raw box.vmdk
    printf '\nddb.uuid.parent="%s0000000-0000-0000-0000-000000000000"\n' "$1" | dd of=box.vmdk bs=512 seek=2 conv=notrunc status=none
}
virtualbox 0
imports --image box.vmdk
virtualbox 8
refused 'snapshots: delete or consolidate' --image box.vmdk
mkdir Snapshots
: >'Snapshots/{8f07fe28-753f-2729-d76d-bdbd892f949a}.vmdk'
refused 'snapshots: delete or consolidate' --image shop-disk1.vmdk
