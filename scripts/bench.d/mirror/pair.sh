# Sourced after tests/lib/lab.sh: mirrors of 64 GiB on two hosts. DRBD has their disks vdb, and our group their disks vdc.
# The disks are sparse files and so equal, which spares each mirror its first resync.
# shellcheck shell=sh disable=SC2016,SC2154 # commands for the hosts; variables of the libraries

a_drbd() {
    for number in 1 2; do
        on node$number 'tar -C / -xf -' <"$("$top/tests/lab/image/drbd")"
        on node$number "set -e; modprobe libcrc32c; insmod /opt/drbd/lru_cache.ko; insmod /opt/drbd/drbd.ko usermode_helper=/bin/true
            mkdir -p /var/lib/drbd /var/lock /run/lock
            drbdmeta --force 0 v08 /dev/vdb internal create-md
            drbdsetup-84 new-resource peer
            drbdsetup-84 new-minor peer 0 0
            drbdmeta 0 v08 /dev/vdb internal apply-al
            drbdsetup-84 attach 0 /dev/vdb /dev/vdb internal
            drbdsetup-84 connect peer 10.0.0.$number:7789 10.0.0.$((3 - number)):7789 --protocol=C"
    done
    await node1 60 'grep cs:Connected /proc/drbd'
    on node1 'drbdsetup-84 new-current-uuid 0 --clear-bitmap'
    await node1 60 'grep UpToDate/UpToDate /proc/drbd'
}

a_group() {
    # shellcheck disable=SC2034 # for lab.sh
    more_programs=nvme-disks
    give_programs node1 node2
    a_cluster node1 node2
    for host in node1 node2; do
        on $host 'mkdir -p /etc/modprobe.d && cat >/etc/modprobe.d/aoe.conf' <"$top/scripts/dist/aoe.conf"
        on $host 'modprobe -a aoe dm-raid raid1 dm-delay dm-multipath dm-round-robin loop && aoe-interfaces eth1'
        exports $host
        daemon $host vg-keeper vg-keeper
    done
    a_raid_group
}

# a_large_raid NAME: it is not active.
a_large_raid() {
    a_raid "$1" 65536 -Zn
    on node1 "vg-tool lvchange -an vg/$1"
    # dm-raid's superblock says that the resync is done, and its bitmap that no region is dirty.
    for leg in 0 1; do
        on node$((leg + 1)) "set -e; at=$(($(place "$1" meta_$leg) / 4096))"'
            dd if=/dev/vdc of=/run/meta bs=4k skip=$at count=2 iflag=direct
            printf "\377\377\377\377\377\377\377\377" | dd of=/run/meta bs=8 seek=5 conv=notrunc
            truncate -s 4352 /run/meta
            truncate -s 12288 /run/meta
            dd if=/run/meta of=/dev/vdc bs=4k seek=$at oflag=direct conv=fsync'
    done
}

# vg/m is mirrored by its host, and vg/m0 and vg/m1 by md, as domu-new does it for a guest.
our_mirrors() {
    a_large_raid m
    on node1 'set -e; vg-tool lvcreate -Zn -n m0 -L 64G vg /dev/vdc; vg-tool lvcreate -Zn -n m1 -L 64G vg /dev/etherd/e0.1
        mdadm --create /dev/md0 --run --level=1 --raid-devices=2 --metadata=1.0 --bitmap=internal --assume-clean /dev/vg/m[01]
        mdadm --stop /dev/md0; vg-tool vgchange -an vg'
}

# takes HOST, leaves HOST: all three mirrors.
takes() {
    on "$1" 'set -e; drbdsetup-84 primary 0; vg-tool lvchange -aey vg/m; vg-tool lvchange -aey --gate vg/m0 vg/m1
        mdadm --assemble /dev/md0 /dev/vg/m[01]'
    wait_for 60 are_whole "$1"
}
leaves() { on "$1" 'drbdsetup-84 secondary 0 && mdadm --stop /dev/md0 && vg-tool vgchange -an vg'; }
are_whole() {
    on "$1" 'grep -q UpToDate/UpToDate /proc/drbd && grep -q UU /proc/mdstat && dmsetup status vg-m-real | grep -q " AA .* idle"'
}

mtu_is() { for host in node1 node2; do on $host "ip link set eth1 mtu $1; aoe-discover"; done; }
# No host has a mirror meanwhile.
to_nvme() {
    for host in node1 node2; do stop $host target; done
    for host in node1 node2; do await $host 60 'aoe-flush --dead $(aoe-stat | awk "{ print \$1 }"); aoe-flush; ! aoe-stat'; done
    # shellcheck disable=SC2034 # for lab.sh
    transport=nvme
    for host in node1 node2; do exports $host; done
    for host in node1 node2; do await $host 30 aoe-stat; done
}
