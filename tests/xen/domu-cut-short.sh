#!/bin/sh
# An image of any format that is cut short is refused before anything is made.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/imports.sh"
# Random bytes would not be compressed.
base64 /dev/urandom | head -c 8M | tee mbr >gpt
echo 2048, | sfdisk -q -X dos mbr 2>/dev/null
echo 2048, | sfdisk -q -X gpt gpt 2>/dev/null

# cuts IMAGE [FILE]: the whole image is taken. Then the file loses 100 bytes of its data, and then a tenth after the other.
cuts() {
    imports --boot bios --image "$1"
    whole=$(python3 -c 'import sys; print(len(sys.stdin.buffer.read().rstrip(b"\0")))' <"${2:-$1}")
    for length in $((whole - 100)) $(for tenths in 9 8 7 6 5 4 3 2 1; do echo $((whole * tenths / 10 & ~511)); done); do
        truncate -s "$length" "${2:-$1}"
        refused 'damaged or incomplete' --boot bios --image "$1"
    done
}
while read -r image file format; do
    echo "$format"
    # shellcheck disable=SC2086 # with options
    qemu-img convert -f raw -O $format mbr "$image"
    cuts "$image" "$file" </dev/null
done <<END
one one raw
one one qcow2
one one qcow2 -c
one one vmdk
one one vmdk -o subformat=streamOptimized
a.vmdk a-flat.vmdk vmdk -o subformat=monolithicFlat
a.vmdk a-s001.vmdk vmdk -o subformat=twoGbMaxExtentSparse
one one vpc
a.vhd a.vhd vpc -o subformat=fixed
one one vhdx -o block_size=1M
END
cuts gpt
head -c 8M /dev/urandom >bare
qemu-img convert -f raw -O vmdk -o subformat=monolithicFlat bare bare.vmdk
cuts bare-flat.vmdk
for disk in 1 2; do qemu-img convert -f raw -O vmdk -o subformat=streamOptimized mbr shop-disk$disk.vmdk; done
tar -cf shop.ova -C "$top/tests/golden/domu" shop.ovf -C "$tmp" shop-disk?.vmdk
cuts shop.ova
