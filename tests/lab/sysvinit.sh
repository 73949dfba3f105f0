#!/bin/sh
# Debian's sysvinit runs the lines of /usr/share/fivenines/inittab as they are, and the daemons log to syslog. It is
# process 1 of a namespace on a lab host. vbladed logs there too.
# shellcheck disable=SC2016 # commands for the host
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 1 --no-xen
cleanup '[ "$status" = 0 ] || on node1 "ps; tail -n 40 /run/messages /run/init.log"'
"$top/scripts/install" DESTDIR="$tmp/root" PREFIX=/usr BUILT="$lab_bin"
debugfs -R "dump -p /usr/sbin/init $tmp/root/usr/sbin/sysvinit" "$("$top/tests/lab/image/extra" debian)/root.ext4"
tar -C "$tmp/root" -c usr/sbin usr/lib/fivenines usr/share/fivenines | on node1 'tar -C / -x'
on node1 'cd /etc/cluster; (umask 077; head -c 64 /dev/urandom >cluster.key); echo "0 1 eth1 /dev/vdb" >exports; cat >cluster.conf
    { echo id:2:initdefault:; cat /usr/share/fivenines/inittab; } >/run/inittab; busybox syslogd -O /run/messages' <<'END'
<cluster name="lab" config_version="1"><clusternodes><clusternode name="node1" nodeid="1"/></clusternodes></cluster>
END
daemon node1 init "unshare -fpm --mount-proc sh -c 'mount --bind /run/inittab /etc/inittab && exec /usr/sbin/sysvinit'"

await node1 30 'cluster-stat && aoe-stat --target | grep e0.1'
for program in vg-keeper vg-extender cluster-dlm xen-domctl xen-keeper; do await node1 10 "pidof $program"; done
await node1 10 'grep -qx eth1 /sys/module/aoe/parameters/aoe_iflist'
await node1 10 'grep "daemon.notice cluster-join: .*quorate" /run/messages'

echo 'a daemon that is killed comes back'
on node1 'kill -KILL $(pidof cluster-join)'
await node1 30 'cluster-stat --json | jq -e ".members[0].incarnation == 2"'

echo 'vbladed goes into the background'
on node1 'vbladed 0 2 eth1 /dev/vdc'
await node1 10 'grep "vbladed: .*e0.2, [0-9]* sectors" /run/messages'
