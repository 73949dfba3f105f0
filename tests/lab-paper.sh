#!/bin/sh
# The white paper "Building a Xen Cluster", typed from step 1 to step 11 on two Xen hosts. fivenines(7) has today's names
# for what no longer exists. Sizes are megabytes where the paper has gigabytes.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/lib.sh"
. "$(dirname -- "$0")/lib-lab.sh"
. "$(dirname -- "$0")/guests.inc"

# types NODE COMMAND [PATTERN]: shows the command and what came back, which must have the pattern.
types() {
    got=0
    on "$1" "$2" >"$tmp/$1.out" 2>&1 </dev/null || got=$?
    printf '%s# %s\n%s\n' "$1" "$2" "$(cat "$tmp/$1.out")"
    [ "$got" = 0 ] || fail "exit status $got"
    [ -z "${3-}" ] || grep -qE -- "$3" "$tmp/$1.out" || fail "this does not match: $3"
}
# both COMMAND [PATTERN]: on both hosts at once.
both() {
    types node1 "$@" &
    types node2 "$@"
    wait $!
}
step() { echo "== Step $*, after $(($(date +%s) - began)) s"; }

began=$(date +%s)
hosts_up 2 --disk 640M --disk 640M --disk 640M --disk 640M
cleanup '[ "$status" = 0 ] || for host in node1 node2; do on $host "tail -n 8 /var/log/cluster/*; dmesg | tail"; done'

step 2 to 4: the programs
give_programs node1 node2
give_scripts node1 node2
tar -C "$lab_bin" -cf "$tmp/more.tar" cluster-dlm cman_tool fence_tool vg-extender
for host in node1 node2; do
    on "$host" 'tar -C /opt/fivenines -x' <"$tmp/more.tar"
    give_grub "$host"
    # The lab's hosts have a BIOS.
    on "$host" 'rm -r /usr/lib/grub/x86_64-efi; mkdir -p /var/log/cluster /etc/lvm; cd /opt/fivenines
        for name in pvcreate vgcreate vgscan lvcreate lvextend lvchange lvscan lvs lvremove; do ln -s vg-tool $name; done
        ln -s aoe-vblade vblade'
done
both 'modprobe -a aoe dm-mod dlm gfs2 && xl info xen_version' '^4\.'

step 1: the disks
both 'node-layout --root 96M --usr 32M --var 48M --write /dev/vd[b-e]'
types node1 'cat /proc/mdstat' '^md3 : active raid10'

step 5: a vblade on each server
types node1 'echo "::respawn:/opt/fivenines/vblade 0 0 eth1 /dev/md3" >>/etc/inittab; kill -HUP 1'
types node2 'echo "::respawn:/opt/fivenines/vblade 0 1 eth1 /dev/md3" >>/etc/inittab; kill -HUP 1'
both 'aoe-interfaces eth1'
await node1 30 'aoe-discover && aoe-stat e0.1'
await node2 30 'aoe-discover && aoe-stat e0.0'
types node2 'aoe-discover; aoe-stat' 'e0\.0 .*GB .*eth1 .*up'

step 7: the cluster, with manual fencing
head -c 64 /dev/urandom >"$tmp/key"
for host in node1 node2; do
    on "$host" 'umask 077; cat >/etc/cluster/cluster.key' <"$tmp/key"
    # Emulated hosts answer late, so the token time is long.
    on "$host" 'cat >/etc/cluster/cluster.conf' <<'END'
<?xml version="1.0"?>
<cluster name="blenke" config_version="1">
  <cman two_node="1" expected_votes="1"/>
  <totem token="10000"/>
  <fence_daemon post_join_delay="60"/>
  <clusternodes>
    <clusternode name="node1" nodeid="1">
      <fence><method name="single"><device name="human" nodename="node1"/></method></fence>
    </clusternode>
    <clusternode name="node2" nodeid="2">
      <fence><method name="single"><device name="human" nodename="node2"/></method></fence>
    </clusternode>
  </clusternodes>
  <fencedevices><fencedevice name="human" agent="fence_manual"/></fencedevices>
</cluster>
END
done
both 'cman_tool join'
both 'cman_tool wait -q'
types node1 'cman_tool nodes' '2  *M .*node2'

step 8: LVM in the cluster
for host in node1 node2; do
    on "$host" 'cat >/etc/lvm/lvm.conf' <<'END'
devices {
    filter = [ "a|/dev/etherd/*|" ]
    types = [ "aoe", 1024 ]
    sysfs_scan = 0
}
global {
    locking_library = "liblvm2clusterlock.so"
    locking_type = 2
    library_dir = "/lib/lvm2"
}
END
done
both 'setsid vg-keeper >/var/log/cluster/vg-keeper.log 2>&1 &'
types node1 vgscan

step 9: physical volumes and a group
types node1 'pvcreate /dev/md3' 'successfully created'
types node1 'pvcreate /dev/etherd/e0.1' 'successfully created'
types node1 'vgcreate vg /dev/md3 /dev/etherd/e0.1' 'Clustered volume group "vg" successfully created'
types node2 vgscan 'Found volume group "vg"'

step 10: GFS
both 'fence_tool join'
types node1 'lvcreate -n shared_smart -L 48M vg /dev/md3' created
types node1 'lvcreate -n shared_stupid -L 48M vg /dev/etherd/e0.1' created
for name in shared_smart shared_stupid; do
    types node1 "mkfs.gfs2 -O -p lock_dlm -t blenke:$name -j 2 /dev/vg/$name" "Lock table: *\"blenke:$name\""
done
types node1 'lvchange -asy vg/shared_smart vg/shared_stupid'
types node2 'lvchange -asy vg/shared_smart vg/shared_stupid'
both 'mkdir -p /shared/smart /shared/stupid'
# The shell of the lab has a mount of its own, which does not know GFS2.
both '/usr/bin/mount /dev/vg/shared_smart /shared/smart && /usr/bin/mount /dev/vg/shared_stupid /shared/stupid'
types node1 'echo from node1 >/shared/stupid/note'
types node2 'cat /shared/stupid/note && echo from node2 >/shared/smart/note' '^from node1$'
types node1 'cat /shared/smart/note' '^from node2$'
both 'umount /shared/smart /shared/stupid'
types node1 'lvcreate -m 1 -n mirror1 --alloc anywhere -L 4M vg' 'Logical volume "mirror1" created'
types node1 'lvscan -a' "ACTIVE  *'/dev/vg/mirror1' \[4.00 MiB\] anywhere"
types node1 'lvs -a -o lv_name,copy_state,devices' 'mirror1_rimage_1. current  */dev/etherd/e0.1'

step 11: a virgin volume, and clones
a_template node1 vg/virgin /dev/md3
types node1 'lvcreate -s -n myclonedisk1 -L 4M /dev/vg/virgin' created
types node1 'lvextend +4M /dev/vg/myclonedisk1' 'to 8.00 MiB'
types node1 'setsid vg-extender >/var/log/cluster/vg-extender.log 2>&1 &'
await node1 30 'test -s /var/log/cluster/vg-extender.log'
types node1 'mount /dev/vg/myclonedisk1 /mnt && dd if=/dev/zero of=/mnt/crazy bs=1M count=6 conv=fsync && cat /mnt/etc/debian_version'
types node1 'umount /mnt && lvs --noheadings -o lv_attr,lv_size vg/myclonedisk1' 'swi-a-s--- +[1-9][0-9]+\.00m'
types node1 'lvremove -y vg/myclonedisk1'
