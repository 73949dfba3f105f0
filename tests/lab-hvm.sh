#!/bin/sh
# An HVM guest with Debian's xl and qemu: it is saved, restored and destroyed.
# shellcheck disable=SC2016 # expanded at the end
. "$(dirname -- "$0")/lib.sh"
. "$(dirname -- "$0")/lib-lab.sh"
requires_root
hosts_up 1 --system "$("$top/tests/lab/image/extra" system)"
cleanup '[ "$status" = 0 ] || on node1 "xl list; tail -n 20 /var/log/xen/*.log; xl dmesg | tail"'
give_programs node1
has_started node1
on node1 'hostname node1; echo 10.0.0.1 node1 >>/etc/hosts; ip address add 10.0.0.1/24 dev eth1; ip link set eth1 up; mkdir /etc/cluster'
a_cluster node1

# The guest is a boot sector that prints B on its serial port, and then a dot at each tick of the timer.
{ printf '\373\272\370\003\260B\356\260.\356\364\353\374' && head -c 497 /dev/zero && printf '\125\252'; } >"$tmp/sector"
on node1 'vg-tool vgcreate vg /dev/vdb && vg-tool lvcreate -n dos -L 4M vg && dd of=/dev/vg/dos conv=fsync && vg-tool vgchange -an vg' <"$tmp/sector"
on node1 'cat >/etc/xen/dos.cfg' <<'END'
kernel = "/usr/lib/xen/boot/hvmloader"
builder = "hvm"
name = "dos"
memory = 64
disk = [ 'phy:vg/dos,ioemu:hda,w' ]
serial = "file:/run/dots"
vnc = 0
END
prints() { await node1 60 'grep -q "[.]\{20\}" /run/dots'; }
boots() { on node1 'cat /run/dots' | grep -ac 'B[.]' || :; }

on node1 'xen-domctl create dos'
prints
equal 'boots' "$(boots)" 1
on node1 'xen-domctl save dos /var/tmp/dos.xen && rm /run/dots && ! dmsetup ls | grep vg-'
on node1 'xen-domctl restore /var/tmp/dos.xen'
prints
equal 'boots after the restore' "$(boots)" 0
on node1 'xen-domctl destroy dos && ! dmsetup ls | grep vg-'
equal 'domains' "$(on node1 'xen-domctl list --cluster --json')" ''
