#!/bin/sh
# The white paper "Building a Xen Cluster", typed from step 1 to step 13 on two hosts. fivenines-paper(7) has today's names
# for what no longer exists. Sizes are megabytes where the paper has gigabytes.
#
# The hosts boot Xen only before the first domain, and not in step 3: an emulated dom0 is several times slower.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
transport=aoe
. "$top/tests/lib/guests.sh"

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

release=$top/tests/lab/image/release
began=$(date +%s)
hosts_up 2 --no-xen --mem 1280 --disk 760M --disk 760M --disk 760M --disk 760M
cleanup '[ "$status" = 0 ] || for host in node1 node2; do on $host "tail -n 8 /var/log/cluster/* /var/log/xen/console/*; dmesg | tail"; done'

step 2 to 4: the programs
more_programs='cluster-dlm cman_tool fence_tool vg-extender'
give_programs node1 node2
give_scripts node1 node2
for host in node1 node2; do
    give_grub "$host"
    # The lab's hosts have a BIOS. md would compare the blank disks for minutes, and take the only processor.
    on "$host" 'rm -r /usr/lib/grub/x86_64-efi; mkdir -p /var/log/cluster /etc/lvm /etc/xen/auto; cd /opt/fivenines
        for name in pvcreate vgcreate vgscan vgchange lvcreate lvextend lvchange lvscan lvs lvremove; do ln -s vg-tool $name; done
        ln -s aoe-vblade vblade; ln -s xen-domctl xm; ln -s xen-domctl xend
        echo "modprobe -a aoe dm-mod raid1 raid10; echo 1000 >/proc/sys/dev/raid/speed_limit_max" >/etc/rc.local
        sh /etc/rc.local && modprobe -a dlm gfs2'
done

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
types node1 'lvcreate -n virgin -L 300M vg' created
types node1 'mkfs -t xfs -q /dev/vg/virgin'
types node1 '/usr/bin/mount /dev/vg/virgin /mnt'
give_debootstrap node1
types node1 "debootstrap --variant=minbase --include=sysvinit-core $("$release" suite) /mnt file:///var/mirror 2>&1 | tail -n 3" 'installed successfully'
on node1 'cd /mnt; rm -r var/cache/apt/archives/*.deb usr/share/locale usr/share/doc'
types node1 'echo "/dev/md0 / ext4 defaults 0 0" >/mnt/etc/fstab; umount /mnt'
types node1 'lvcreate -s -n myclonedisk1 -L 4M /dev/vg/virgin' created
types node1 'lvextend +4M /dev/vg/myclonedisk1' 'to 8.00 MiB'
types node1 'setsid vg-extender >/var/log/cluster/vg-extender.log 2>&1 &'
await node1 30 'test -s /var/log/cluster/vg-extender.log'
types node1 '/usr/bin/mount /dev/vg/myclonedisk1 /mnt && dd if=/dev/zero of=/mnt/crazy bs=1M count=12 conv=fsync && cat /mnt/etc/debian_version'
types node1 'umount /mnt && lvs --noheadings -o lv_attr,lv_size vg/myclonedisk1' 'swi-a-s--- +[1-9][0-9]+\.00m'
types node1 'lvremove -y vg/myclonedisk1'

step 11a to 11c: a domain on a mirror
web=blenke-web-00
types node1 "lvcreate -n ${web}_mirror0 -L 180M vg /dev/md3" created
types node1 "lvcreate -n ${web}_mirror1 -L 180M vg /dev/etherd/e0.1" created
types node1 "mdadm --create /dev/md9 --run -l 1 -n 2 -e 1.0 --assume-clean --homehost any -N root /dev/vg/${web}_mirror[01]"
# The initrd of the lab's guests has no XFS.
types node1 'mkfs -t ext4 -q /dev/md9 && /usr/bin/mount /dev/md9 /mnt'
types node1 'mkdir -p /virgin && /usr/bin/mount /dev/vg/virgin /virgin && cp -a /virgin/. /mnt/'
types node1 "echo $web >/mnt/etc/hostname; echo $web >/mnt/etc/mailname"
# Its service writes numbered records. It needs no udev, which would take most of its boot.
on node1 'cp /usr/sbin/records /mnt/usr/sbin/; sed -i /getty/d /mnt/etc/inittab; rm -f /mnt/etc/rc?.d/S*udev /mnt/etc/rc?.d/S*mdadm
    cat >/mnt/etc/service; chmod +x /mnt/etc/service
    echo web:2:once:/etc/service >>/mnt/etc/inittab' <<'END'
#!/bin/sh
exec >/dev/console
echo "$(hostname) runs Debian $(cat /etc/debian_version)"
exec records write /var/records --interval-ms 500
END
types node1 'umount /mnt /virgin && mdadm --stop /dev/md9'
types node1 "cat - >/etc/xen/auto/$web <<EOF
kernel = \"/boot/vmlinuz-xenU\"
memory = 128
cpu = -1 # Xen should allocate a proc to run on.
vcpus = 1 # We only want 1 CPU for this domain (Xen 3.0 SMP!)
name = \"$web\"
nics = 1
vif = [ 'mac=aa:00:0a:00:00:0a, bridge=xenbr0' ]
ip = \"10.0.0.10\"
disk = [ 'phy:vg/${web}_mirror0,sda1,w', 'phy:vg/${web}_mirror1,sda2,w' ]
root = \"/dev/md0 ro\"
extra = \"$guest_arguments\"
EOF"

step 3: the reboot into Xen
both 'vgchange -an vg && fence_tool leave'
types node2 'cman_tool leave'
types node1 'cman_tool leave force'
for host in node1 node2; do
    on "$host" 'cp /target/etc/mdadm/mdadm.conf /etc/; umount /target/usr /target/var /target
        echo "mdadm --assemble /dev/md3 -c /etc/mdadm.conf; aoe-interfaces eth1" >>/etc/rc.local
        echo "::sysinit:/bin/sh /etc/rc.local" >>/etc/inittab; sync'
    "$LAB" kill "$host"
    "$LAB" start --xen --no-wait "$host"
done
"$LAB" wait node1 ready
"$LAB" wait node2 ready
both 'xl info xen_version' '^4\.'
both 'cman_tool join && cman_tool wait -q && { setsid vg-keeper >/var/log/cluster/vg-keeper.log 2>&1 & }'
await node1 30 'aoe-discover && aoe-stat e0.1'
await node2 30 'aoe-discover && aoe-stat e0.0'

step 13: the commands of every day
both 'xend start'
types node1 'xend stop; xend status; test $? = 3'
types node1 'xend restart && xend status' 'xen-keeper'
types node1 'xm help' 'migrate'
types node1 "xm create $web"
writes node1 "$web"
types node1 'xm list' "^$web "
types node1 'xm consoles' "^$web .*/dev/pts/"
types node1 "grep -a runs /var/log/xen/console/guest-$web.log" "$web runs Debian $("$release" number)"
types node1 "mkfifo /run/keys; xm console $web <>/run/keys | grep -a -m 1 record" 'record [0-9]+'
types node1 "cd /var/tmp; xm save $web $web.xen" "saved to /var/tmp/$web.xen"
types node1 "cd /var/tmp; xm restore $web $web.xen" 'runs on node1'
writes node1 "$web"
types node1 "xm migrate --live $web node2.ournetwork.com"
wait_for 60 passes node2 "$web" "$(last node1 "$web")"
types node2 "xm set-mem $web 120"
await node2 30 "xm list $web | grep -E '^$web +[0-9]+ +120 '"
equal 'current copies' "$(copies node2 "$web")" "vg/${web}_mirror0 vg/${web}_mirror1 "

step 'after the paper: the guest has booted once, and both halves have all its records'
acknowledged=$(last node2 "$web")
types node2 "xm destroy $web"
equal 'boots' "$({ on node1 'cat /var/log/xen/console/guest-*' && on node2 'cat /var/log/xen/console/guest-*'; } | grep -ac 'runs Debian')" 1
types node2 "for half in /dev/vg/${web}_mirror0 /dev/vg/${web}_mirror1; do
    lvchange -aey \$half && blockdev --setrw \$half && mount -t ext4 \$half /mnt && records check /mnt/var/records --upto $acknowledged && umount /mnt || exit; done"
step 'none is left'
