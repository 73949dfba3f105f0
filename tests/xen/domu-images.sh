#!/bin/sh
# domu-new --image with Debian's qemu-img and GRUB: which images it takes, their bytes, how they boot, and the seed. Loop
# devices stand in for the volumes. tests/lab/images.sh boots such guests.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/imports.sh"

echo 'how it boots'
mkdir -p files/boot/grub files/EFI/BOOT
echo 'linux /boot/vmlinuz-6 ro' >files/boot/grub/grub.cfg
a_disk
refused 'has no boot loader' --image disk.raw
echo 'kernel /boot/vmlinuz-6 root=/dev/xvda2' >files/boot/grub/menu.lst
a_disk
refused 'menu.lst for pygrub' --image disk.raw
echo loader >files/EFI/BOOT/BOOTX64.EFI
a_disk
[ -e /usr/share/fivenines/OvmfXen.fd ] || refused 'UEFI needs --firmware' --image disk.raw
imports --image disk.raw --firmware "$tmp/vmlinuz"
has_line 'bios = "ovmf"'
printf GRUB | dd of=disk.raw conv=notrunc status=none
imports --image disk.raw --windows --firmware "$tmp/vmlinuz" --memory 1G --memory 2G
says 'firmware is not used'
says 'memory is given twice'
for line in 'type = "hvm"' 'guest_os = "windows"' 'viridian = 1' 'memory = 2048'; do has_line "$line"; done
printf 'CONFIG_XEN_%s=y\n' PVH BLKDEV_FRONTEND NETDEV_FRONTEND >files/boot/config-6
a_disk

echo 'each format gives the same bytes, also in the holes'
for format in raw 'qcow2 -c' vmdk 'vmdk -o subformat=streamOptimized' vpc 'vpc -o subformat=fixed' vhdx \
    'vmdk -o subformat=monolithicFlat' 'vmdk -o subformat=twoGbMaxExtentSparse'; do
    # shellcheck disable=SC2086 # with options
    qemu-img convert -f raw -O $format disk.raw "./it's: a,disk"
    imports --image "it's: a,disk" --size 16M
    cmp -n 8M disk.raw /dev/loops/shop
    has_line 'type = "pvh"'
    has_line "disk = [ 'phy:/dev/loops/shop,xvda,w' ]"
done

echo "a vhd has the size that it states, and not that of its geometry"
qemu-img convert -O vpc -o subformat=fixed,force_size disk.raw azure.vhd
python3 - <<'END'
with open("azure.vhd", "r+b") as image:
    image.seek(-512, 2)
    footer = bytearray(image.read())
    footer[28:32], footer[56:60], footer[64:68] = b"wa\0\0", bytes([0, 240, 4, 17]), bytes(4)
    footer[64:68] = (~sum(footer) & 0xFFFFFFFF).to_bytes(4, "big")
    image.seek(-515, 2)
    image.write(b"end" + footer)
END
imports --image azure.vhd
cmp -n 8M azure.vhd /dev/loops/shop

echo 'images that are not a whole disk by themselves'
for format in 'qcow2 -b disk.raw -F raw' 'qcow2 -o data_file=data'; do
    # shellcheck disable=SC2086 # with options
    qemu-img create -q -f $format part 8M
    refused 'names another file' --image part
done
gzip -k disk.raw
refused 'packed with gzip' --image disk.raw.gz
refused 'neither a file nor a disk' --image files
refused 'has 8M' --image disk.raw --size 4M

echo 'a device that could change during the copy'
mkdir mounted
mkfs.ext4 -q -F /dev/loops/shop_disk2
mount /dev/loops/shop_disk2 mounted
refused 'unmount /dev/loop' --image /dev/loops/shop_disk2 --boot bios
mount -o remount,ro mounted
imports --image /dev/loops/shop_disk2 --boot bios
umount mounted

echo 'the seed'
seed() { isoinfo -R -i "$tmp/shop_seed.volume" -x "/$1"; }
key='ssh-ed25519 AAAAC3 "Zoë": #\n'
printf '# mine\r\n%s\r\n' "$key" >key.pub
printf '\357\273\277#cloud-config\r\na: ü\r\n' >user.yaml
imports --image disk.raw --ssh-key key.pub --cloud-init user.yaml --ip 192.0.2.20/25 --gateway 192.0.2.1
equal 'its label' "$(blkid -p -o value -s LABEL /dev/loops/shop_seed)" cidata
equal 'the keys' "$(seed meta-data | jq -r '."public-keys"[]')" "$key"
equal 'the user data' "$(seed user-data | tr '\n' /)" '#cloud-config/a: ü/'
equal 'the address' "$(seed network-config | jq -r '.config[0].subnets[0] | "\(.address) \(.gateway)"')" '192.0.2.20/25 192.0.2.1'
has_line "vif = [ 'mac=$(seed network-config | jq -r '.config[0].mac_address'), bridge=xenbr0' ]"
imports --image disk.raw --ssh-key key.pub --mtu 1400
equal 'its card' "$(seed network-config | jq -c '.config[0] | [.mtu, .subnets]')" '[1400,[{"type":"dhcp"}]]'
printf '\n #!/bin/sh\n\nid\n' >script
imports --image disk.raw --cloud-init script
equal 'a script' "$(seed user-data | tr '\n' ,)" '#!/bin/sh,,id,'
gzip <script >packed
refused 'give it unpacked' --image disk.raw --cloud-init packed
printf '## template: jinja\n\n#!/bin/sh\n' >template
refused 'must begin with the #!' --image disk.raw --cloud-init template
for kind in '#!/bin/sh' '## template: jinja\n#!/bin/sh' '## template: jinja\n#cloud-config' '## template: jinja\n#ps1'; do
    printf '%b\n' "$kind" | gzip >packed
    imports --image disk.raw --cloud-init packed
    seed user-data | cmp - packed
done

echo 'a seed that the guest would ignore'
echo 'password: x' >user.yaml
refused 'first line must be #cloud-config' --image disk.raw --cloud-init user.yaml
gzip -k user.yaml
refused 'first line must be #cloud-config' --image disk.raw --cloud-init user.yaml.gz
sed -i '1i## template: jinja' user.yaml
refused 'second line must be #cloud-config' --image disk.raw --cloud-init user.yaml
printf '#cloud-config\nusers:\n\t- a\n' >user.yaml
refused 'line 3' --image disk.raw --cloud-init user.yaml
mkdir -p files/etc/cloud
echo root >files/etc/passwd
echo '{}' >files/etc/cloud/cloud.cfg
a_disk
refused 'has no cloud-init' --image disk.raw --ip 192.0.2.20
install -D /dev/null files/usr/bin/cloud-init
: >files/etc/cloud/cloud-init.disabled
a_disk
refused 'has switched it off' --image disk.raw --ip 192.0.2.20
rm files/etc/cloud/cloud-init.disabled
a_disk
imports --image disk.raw --ip 192.0.2.20
cp shop.cfg /etc/xen/first.cfg
fails 1 new --image disk.raw --ip 192.0.2.20
says 'another guest has that address: see the probe of /etc/xen/first.cfg'
ip -n "$(ns a)" link add xenbr0v30 type bridge
sed 's/bridge=xenbr0/&v30/' shop.cfg >/etc/xen/first.cfg
imports --image disk.raw --ip 192.0.2.20
fails 1 new --image disk.raw --ip 192.0.2.20 --vlan 30
says first.cfg
python3 - "$tmp/a/join.sock" <<'END'
import json, socket, sys
client = socket.socket(socket.AF_UNIX)
client.connect(sys.argv[1])
enrolment = {"file": "", "memory": 64, "state": "stopped", "probe": "192.0.2.21:22"}
answers = client.makefile()
for name, value in {"cut": '{"file', "empty": "{}", "far": json.dumps(enrolment)}.items():
    client.sendall(json.dumps({"id": 1, "op": "put", "key": f"xen/domain/{name}", "value": value}).encode() + b"\n")
    assert "ok" in json.loads(answers.readline())
END
fails 1 new --image disk.raw --ip 192.0.2.21
says 'the probe of far'
fails 1 new --image disk.raw --ip "$(address b)"
says 'a host of the cluster has that address'
imports --image disk.raw --ip 192.0.2.2
rm /etc/xen/first.cfg
echo '#ps1' >script
refused Cloudbase-Init --image disk.raw --cloud-init script
