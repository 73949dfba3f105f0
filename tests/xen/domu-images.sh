#!/bin/sh
# domu-new --image with Debian's qemu-img and GRUB: which images it takes, their bytes, how they boot, and the seed. Loop
# devices stand in for the volumes. tests/lab/images.sh boots such guests.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
requires qemu-img grub-fstest genisoimage isoinfo losetup mkfs.ext4 sfdisk jq
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/loop-volumes.sh"
a_loop_volume shop 16M
a_loop_volume shop_seed 4M
cd "$tmp"

# a_disk: disk.raw has one partition with the files in the folder files.
a_disk() {
    rm -f disk.raw
    truncate -s 8M disk.raw
    echo 2048, | sfdisk -q disk.raw
    mkfs.ext4 -q -F -d files -E offset=1048576 disk.raw 7M
}
new() { domu_new shop --no-enroll "$@"; }
# imports OPTION...: onto a volume that has old data. Leaves the domain file in shop.cfg.
imports() {
    head -c 16M /dev/urandom >/dev/loops/shop
    fails 0 new "$@"
    mv /etc/xen/shop.cfg .
}
# refused TEXT OPTION...
refused() {
    text=$1
    shift
    fails 2 new "$@"
    grep -qF -- "$text" err || fail "$*: $(cat err)"
    equal 'domain files' "$(ls /etc/xen)" ''
}
has_line() { grep -qxF "$1" shop.cfg || fail "no $1: $(cat shop.cfg)"; }

echo 'how it boots'
mkdir -p files/boot/grub files/EFI/BOOT
echo 'linux /boot/vmlinuz-6 ro' >files/boot/grub/grub.cfg
a_disk
refused 'has no boot loader' --image disk.raw
echo loader >files/EFI/BOOT/BOOTX64.EFI
a_disk
refused 'UEFI needs --firmware' --image disk.raw
imports --image disk.raw --firmware "$tmp/vmlinuz"
has_line 'bios = "ovmf"'
printf GRUB | dd of=disk.raw conv=notrunc status=none
imports --image disk.raw
has_line 'type = "hvm"'
printf 'CONFIG_XEN_%s=y\n' PVH BLKDEV_FRONTEND NETDEV_FRONTEND >files/boot/config-6
a_disk

echo 'each format gives the same bytes, also in the holes'
for format in raw 'qcow2 -c' vmdk 'vmdk -o subformat=streamOptimized' vpc 'vpc -o subformat=fixed' vhdx; do
    # shellcheck disable=SC2086 # with options
    qemu-img convert -f raw -O $format disk.raw "./it's: a,disk"
    imports --image "it's: a,disk" --size 16M
    cmp -n 8M disk.raw /dev/loops/shop
    has_line 'type = "pvh"'
    has_line "disk = [ 'phy:loops/shop,xvda,w' ]"
done

echo 'images that are not a whole disk by themselves'
qemu-img convert -O vmdk disk.raw disk.vmdk
for format in 'qcow2 -b disk.raw -F raw' 'qcow2 -o data_file=data' 'vmdk -b disk.vmdk -F vmdk' \
    'vmdk -o subformat=monolithicFlat' 'vmdk -o subformat=twoGbMaxExtentSparse'; do
    # shellcheck disable=SC2086 # with options
    qemu-img create -q -f $format part 8M
    refused 'names another file' --image part
done
qemu-img convert -O qcow2 disk.raw short
truncate -s -128K short
refused 'damaged or incomplete' --image short
gzip -k disk.raw
refused 'packed with gzip' --image disk.raw.gz
refused 'neither a file nor a disk' --image files
refused 'has 8M' --image disk.raw --size 4M

echo 'the seed'
seed() { isoinfo -R -i "$tmp/shop_seed.volume" -x "/$1"; }
key='ssh-ed25519 AAAAC3 "Zoë": #\n'
printf '# mine\r\n%s\r\n' "$key" >key.pub
printf '#cloud-config\n\377' >user.yaml
imports --image disk.raw --ssh-key key.pub --cloud-init user.yaml --ip 192.0.2.20/25 --gateway 192.0.2.1
equal 'its label' "$(blkid -p -o value -s LABEL /dev/loops/shop_seed)" cidata
equal 'the keys' "$(seed meta-data | jq -r '."public-keys"[]')" "$key"
seed user-data | cmp - user.yaml
equal 'the address' "$(seed network-config | jq -r '.config[0].subnets[0] | "\(.address) \(.gateway)"')" '192.0.2.20/25 192.0.2.1'
has_line "vif = [ 'mac=$(seed network-config | jq -r '.config[0].mac_address'), bridge=xenbr0' ]"
