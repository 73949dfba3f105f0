# Sourced after lab.sh by the tests of volumes that the host mirrors. Leg 0 is on node1's vdc, and leg 1 on node2's.
# shellcheck shell=sh disable=SC2154 # LAB_DIR and tmp are the other libraries'

# a_raid_group: the group vg over both disks.
a_raid_group() {
    await node1 30 'aoe-discover && aoe-stat e0.1'
    await node2 30 'aoe-discover && aoe-stat e0.0'
    on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.1'
}

# a_raid VOLUME MIB [OPTION]: it is active on node1. $tmp/VOLUME.places gets the bytes where its parts begin on their disks.
a_raid() {
    on node1 "vg-tool lvcreate -qq ${3-} -m 1 -n $1 -L $2M vg /dev/vdc /dev/etherd/e0.1 >&2"
    notes_places "$1" $(($2 << 20))
}
# notes_places VOLUME BYTES [HOST]: also after a leg has got other extents. The volume is active there, with both legs.
notes_places() {
    on "${3:-node1}" 'dmsetup table' |
        awk -v parts="^vg-$1_r.*-path:" '$1 ~ parts { sub(/.*_r/, "", $1); sub(/-path:/, "", $1); printf "%s %.0f\n", $1, $6 * 512 }' >"$tmp/$1.places"
    echo "size $2" >>"$tmp/$1.places"
}
place() { awk -v part="$2" '$1 == part { print $2 }' "$tmp/$1.places"; }

# have_equal_bytes VOLUME: compares the two legs, in sync or not. The hosts that are on flush their disks first.
have_equal_bytes() {
    for flusher in $("$LAB" status | awk '$2 == "on" { print $1 }'); do on "$flusher" 'sync /dev/vdc'; done
    cmp -n "$(place "$1" size)" "$LAB_DIR/node1/vdc.img" "$LAB_DIR/node2/vdc.img" "$(place "$1" image_0)" "$(place "$1" image_1)"
}

# a_raid_guest: a guest's system on vg/root. Beside its records, the guest writes without flushes behind its file system,
# in each boot to another region. So a crash leaves legs that differ, and no later write hides that.
a_raid_guest() {
    a_raid_group
    a_raid root 64
    # Each half of a guest's mirror is a whole file system, as large as the smaller one.
    on node1 'vg-tool lvcreate -n half -L 32M vg && /usr/lib/fivenines/make-guest /dev/vg/root /dev/vg/half &&
        mdadm --zero-superblock /dev/vg/root && vg-tool lvremove -y vg/half && mount -t ext4 /dev/vg/root /mnt &&
        cat >/mnt/etc/scatter && echo "::once:/bin/sh /etc/scatter" >>/mnt/etc/inittab && echo 0 >/mnt/var/boots &&
        umount /mnt && vg-tool vgchange -an vg' <<'END'
PATH=/bin
read -r boots </var/boots
echo $((boots + 1)) | dd of=/var/boots conv=notrunc,fsync status=none
# Nobody writes to this pipe. Waiting for it needs no new process, which is slow under emulation.
mkfifo /dev/pause
count=0
while :; do
    printf '%4096s' "$boots $((count += 1))"
    read -r -t 0.1 _ <>/dev/pause
done | while :; do
    dd of=/dev/xvda1 bs=4k seek=$(((16 + boots % 16) * 512)) count=512 iflag=fullblock oflag=direct status=none
done
END
}

# a_debian_raid_guest: the lab's cloud image on vg/root, without cloud-init and ssh. systemd starts the small guest's services.
a_debian_raid_guest() {
    image=$("$top/tests/lab/image/extra" cloud)/debian.qcow2
    qemu-img dd -O raw bs=1M skip=4 if="$image" of="$tmp/root.ext4"
    a_raid_group
    a_raid root $(($(wc -c <"$tmp/root.ext4") >> 20))
    on node1 'dd of=/dev/vg/root bs=1M iflag=fullblock oflag=direct status=none' <"$tmp/root.ext4"
    on node1 'set -e; mount -t ext4 /dev/vg/root /mnt; cd /mnt
        cp /usr/sbin/records bin/; cp /usr/lib/fivenines/guest/rc etc/; touch etc/cloud/cloud-init.disabled
        tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
        cd etc/systemd/system; cat >records.service; ln -s ../records.service multi-user.target.wants/; ln -s /dev/null ssh.service
        cd /; umount /mnt; vg-tool vgchange -an vg' <<'END'
[Service]
ExecStart=busybox sh -c 'mkfifo /dev/pause; . /etc/rc'
StandardOutput=null
END
}
