#!/bin/sh
# An HVM guest with Debian's xl and qemu: it is saved, restored, backed up while it runs, and destroyed.
# shellcheck disable=SC2016 # expanded at the end
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
requires_root
hosts_up 1 --system "$("$top/tests/lab/image/extra" system)"
cleanup '[ "$status" = 0 ] || on node1 "xl list; tail -n 20 /var/log/xen/*.log; xl dmesg | tail"'
give_programs node1
give_scripts node1
has_started node1
on node1 'hostname node1; echo 10.0.0.1 node1 >>/etc/hosts; ip address add 10.0.0.1/24 dev eth1; ip link set eth1 up; mkdir /etc/cluster'
a_cluster node1

# The guest is a boot sector that prints B on its serial port, and then a dot at each tick of the timer.
{ printf '\373\272\370\003\260B\356\260.\356\364\353\374' && head -c 497 /dev/zero && printf '\125\252'; } >"$tmp/sector"
on node1 'vg-tool vgcreate vg /dev/vdb && vg-tool lvcreate -n dos -L 4M vg && dd of=/dev/vg/dos conv=fsync &&
    vg-tool lvcreate -n more -L 8M vg && echo more >/dev/vg/more && vg-tool vgchange -an vg' <"$tmp/sector"
on node1 'cat >/etc/xen/dos.cfg' <<'END'
kernel = "/usr/lib/xen/boot/hvmloader"
builder = "hvm"
name = "dos"
memory = 64
disk = [ 'phy:vg/dos,ioemu:hda,w', 'phy:vg/more,ioemu:hdb,w' ]
vif = [ 'bridge=guests,model=e1000' ]
serial = "file:/run/dots"
vnc = 0
END
prints() { await node1 60 'grep -q "[.]\{20\}" /run/dots'; }
on node1 'ip link add guests up type bridge'
# Beside the port for Xen's drivers there is qemu's tap.
has_ports() { equal "the bridge's ports" "$(on node1 'ls /sys/class/net/guests/brif' | sed 's/^vif[0-9]*//' | xargs)" "$1"; }
boots() { on node1 'cat /run/dots' | grep -ac 'B[.]' || :; }

on node1 'xen-domctl create dos'
prints
equal 'boots' "$(boots)" 1
has_ports '.0 .0-emu'
on node1 'xen-domctl save dos /var/tmp/dos.xen && rm /run/dots && ! dmsetup ls | grep vg-'
on node1 'xen-domctl restore /var/tmp/dos.xen'
prints
equal 'boots after the restore' "$(boots)" 0
has_ports '.0 .0-emu'

echo 'for a backup of two disks it is paused, and goes on'
on node1 'apt-get -qq install jq >/dev/null && domu-backup dos /var/tmp/dos && : >/run/dots'
prints
equal 'volumes' "$(on node1 'vg-tool lvs --noheadings -o lv_name' | xargs)" 'dos more'
on node1 'domu-restore /var/tmp/dos again && vg-tool lvchange -aey vg/again vg/again_more'
on node1 'head -c 512 /dev/vg/again' | cmp - "$tmp/sector"
equal 'the second disk' "$(on node1 'head -n 1 /dev/vg/again_more; vg-tool lvchange -an vg/again vg/again_more')" more
on node1 'xen-domctl destroy dos'
has_ports ''

echo 'not so if a disk is a snapshot'
on node1 'vg-tool lvcreate -s -L 4M -n cow vg/more && vg-tool vgchange -an vg && sed -i s,vg/more,vg/cow, /etc/xen/dos.cfg && xen-domctl create dos'
fails 1 on node1 'domu-backup dos /var/tmp/cow'
grep -q 'its disk vg/cow is a snapshot' "$tmp/err" || fail "$(cat "$tmp/err")"
on node1 'xen-domctl destroy dos && ! dmsetup ls | grep vg-'
equal 'domains' "$(on node1 'xen-domctl list --cluster --json')" ''
