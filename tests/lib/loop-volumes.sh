# Sourced after xen-hosts.sh, in private mounts: domu-new on this machine, which has no device-mapper. Loop devices stand in
# for the volumes of the group `loops'.
# shellcheck shell=sh disable=SC2154 # tmp and top are base.sh's

# What is written to these folders stays in this test.
for folder in /etc/xen /dev/loops /usr/lib/grub-xen /usr/share/seabios; do
    mount_point $folder
    mount -t tmpfs none $folder
    cleanup "umount $folder"
done
touch /usr/lib/grub-xen/grub-i386-xen_pvh.bin /usr/share/seabios/bios-256k.bin

mkdir "$tmp/bin"
cat >"$tmp/bin/vg-tool" <<'END'
#!/bin/sh
case $* in
    lvcreate*--erase*) blkdiscard -fz "/dev/loops/$7" 2>/dev/null ;;
    pvs*) jq -n '{report: [{pv: [{pv_name: "a", pv_host: "", pv_attr: "a--", pv_free: "0", vg_name: "loops", vg_attr: "wz--nc"}]}]}' ;;
    lvs*json*) echo '{"report": [{"lv": []}]}' ;;
esac
END
chmod +x "$tmp/bin/vg-tool"

# a_loop_volume NAME SIZE: its file is $tmp/NAME.volume. Sets $volume to its device.
a_loop_volume() {
    truncate -s "$2" "$tmp/$1.volume"
    volume=$(losetup -f --show "$tmp/$1.volume") || skip 'needs a free loop device'
    cleanup "losetup -d $volume"
    ln -s "$volume" "/dev/loops/$1"
}

# The dpkg of a new system needs its own database.
domu_new() { PATH=$tmp/bin:$PATH at a env -u DPKG_ADMINDIR -u VG_TOOL "$top/scripts/sbin/domu-new" --disks a,b "$@"; }
