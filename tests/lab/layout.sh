#!/bin/sh
# node-layout on four disks: the result boots from its own boot loaders with any one disk missing.
# shellcheck disable=SC2016 # commands for the host
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
hosts_up 1 --no-xen --disk 500M --disk 500M --disk 500M --disk 600M
give_scripts node1
give_grub node1
# The kernel leaves out what takes long under emulation.
fast='nokaslr norandmaps mitigations=off init_on_alloc=0 rodata=off cryptomgr.notests modprobe.blacklist=raid456,raid5,raid6'
layout="node-layout --root 96M --usr 32M --var 48M --extra 'console=ttyS0 quiet panic=-1 $fast'"

echo 'after a step that fails, the disks are blank; three disks will do'
on node1 'mkdir /run/broken; printf "#!/bin/sh\necho no luck; exit 1\n" >/run/broken/grub-install; chmod +x /run/broken/*'
fails 2 on node1 "PATH=/run/broken:\$PATH $layout --write /dev/vd[b-d]"
equal 'the last message' "$(tail -n 1 "$tmp/err")" 'node-layout: grub-install: no luck'
equal 'what is left' "$(on node1 'grep ^md /proc/mdstat; grep /target /proc/mounts; grep "vd.[0-9]" /proc/partitions; wipefs /dev/vd[b-e]')" ''

echo 'four disks'
example node-layout.8 layout "/node-layout --root 8G/!d; s|.*--root 8G \(.*\)/dev/sd\[a-d\]|$layout \1/dev/vd[b-e]|"
equal 'the arrays' "$(on node1 'for md in /sys/block/md[0-3]; do echo $(cat $md/md/level $md/md/raid_disks) $(($(cat $md/size) >> 11)); done' | xargs)" \
    'raid1 4 96 raid10 4 32 raid10 4 48 raid10 4 150'
equal 'what md3 holds' "$(on node1 'wipefs /dev/md3')" ''
fails 1 on node1 "$layout --write /dev/vd[b-e]"
grep -q '/dev/vdb: holds PMBR gpt' "$tmp/err" || fail "$(cat "$tmp/err")"

# A small system: Debian's kernel, Debian's initramfs with the mdadm.conf of node-layout, and an init that reads its fstab.
"$LAB" push node1 "$extra/vmlinuz" /target/
on node1 'set -e; cd /target; mkdir bin sbin dev proc sys run
    { cat /boot/initrd.img-debian; echo etc/mdadm/mdadm.conf | cpio -o -H newc; } >initrd.img
    cp /usr/bin/busybox bin/; cat >sbin/init; chmod +x sbin/init
    echo usr >usr/name; echo var >var/name; echo md3 | dd of=/dev/md3 conv=fsync status=none
    cd /; mdadm --wait /dev/md[0-3] || :; umount /target/usr /target/var /target; mdadm --quiet --stop /dev/md[0-3]' <<'END'
#!/bin/busybox sh
mount -a
echo 1 >/var/written && sync
echo "booted: $([ -d /sys/firmware/efi ] && echo UEFI || echo BIOS)" $(cat /usr/name /var/name /var/written; head -c 3 /dev/md3) \
    $(cat /sys/block/md[0-3]/md/degraded)
poweroff -f
END
"$LAB" kill node1

# boot FIRMWARE DISK...: a machine with only these disks, which boots from the first one and changes none.
boot() {
    machine=$1-$2 order=,bootindex=0 drives=
    [ "$1" = BIOS ] || drives='-bios /usr/share/ovmf/OVMF.fd'
    shift
    for disk in "$@"; do
        drives="$drives -drive if=none,id=$disk,format=raw,snapshot=on,file=$LAB_DIR/node1/$disk.img"
        drives="$drives -device virtio-blk-pci,drive=$disk$order" order=
    done
    # shellcheck disable=SC2086 # options
    start "$machine.log" qemu-system-x86_64 -nodefaults -display none -no-reboot -m 384 -boot strict=on -serial stdio $drives
    machines="$machines $machine:$pid"
}
has_ended() { ! running "$1"; }
# Debian's initramfs waits 20 seconds for a missing disk, so all machines run at once.
machines=
boot BIOS vdc vdd vde
boot BIOS vdd vde vdb
boot UEFI vde vdb vdc
boot BIOS vdb vdc vdd
cleanup '[ "$status" = 0 ] || tail -c 600 "$tmp"/*-vd?.log'
for machine in $machines; do
    wait_for 150 has_ended "${machine#*:}"
    equal "$machine" "$(grep -ao 'booted: .*[0-9]' "$tmp/${machine%:*}.log")" "booted: ${machine%%-*} usr var 1 md3 1 1 1 1"
done
