#!/bin/sh
# A user without privileges blocks nothing with a lock, a caller without the key fills no log, and no password is logged.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/xen-hosts.sh"
requires setpriv python3 vg-keeper vg-extender
nobody() { setpriv --reuid 65534 --regid 65534 --clear-groups "$@"; }
# holds PATH: nobody keeps that locked, on host a.
holds() {
    start user.log ip netns exec "$(ns a)" setpriv --reuid 65534 --regid 65534 --clear-groups flock -F "$1" sh -c 'echo held; exec sleep 300'
    wait_for 5 grep held "$tmp/user.log"
}

echo "a lock on the bridge's folder in sysfs keeps no guest down"
ip -n "$(ns a)" link add xenbr0 up type bridge
holds /sys/class/net/xenbr0
guest web "vif = [ 'bridge=xenbr0,mtu=1400' ]" phy:vg/spare,xvda,w
at a timeout 20 xen-domctl create "$tmp/web.cfg"

echo 'a remote command leaves no password in the log'
at a xen-domctl enroll --best-effort "$tmp/web.cfg" >/dev/null
start_receive a
at b xen-domctl set web vncpasswd=SECRET 2>/dev/null
grep -q 'set web vncpassw\.\.\.$' "$tmp"/receive-a-*.log || fail "$(cat "$tmp"/receive-a-*.log)"

echo 'callers from 250 addresses leave twenty lines'
for port in 5405 8002; do
    in_ns a python3 - $port <<'END'
import errno, socket, sys
for host in range(2, 252):
    with socket.create_connection(("10.77.0.1", int(sys.argv[1])), 20, (f"127.0.0.{host}", 0)) as caller:
        caller.sendall(b"\0\3bad")
        try:
            caller.shutdown(socket.SHUT_WR)
            caller.recv(100)
        except OSError as error:
            # The daemon hangs up with bytes unread, before either call.
            if error.errno not in (errno.ECONNRESET, errno.ENOTCONN):
                raise
END
done
for log in "$tmp/join-a.log" "$tmp"/receive-a-*.log; do
    wait_for 5 grep 'further refused callers are not logged' "$log"
    equal "lines about callers in $log" "$(grep -c ' 127\.0\.0\.[0-9]*:' "$log")" 20
done

echo 'the locks of the storage, as version 0.5.0 leaves them, and as a user has made them first'
for host in a b; do end "$(cat "$tmp/$host/join.pid")"; done
mkdir "$tmp/run"
mount --rbind /run "$tmp/run"
cleanup "umount -l /run; umount -l '$tmp/run'"
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/netns /run/lvm /run/vg-extender && mkdir -m 1777 /run/lock
mount --rbind "$tmp/run/netns" /run/netns
(umask 022 && touch /run/vg-keeper.lock /run/vg-extender/lock /run/lvm/hints)
nobody mkdir /run/lock/lvm
holds /run/lock/lvm/P_global:aux
truncate -s 16M "$tmp/disk"
disk=$(losetup -f --show "$tmp/disk")
cleanup "losetup -d $disk"
echo "devices { global_filter=[\"a|^$disk\$|\",\"r|.*|\"] }" >"$tmp/lvm.conf"
export LVM_SYSTEM_DIR="$tmp" CLUSTER_CONF=/nonexistent
timeout 20 vg-tool pvcreate "$disk"
is_closed() { ! nobody test -r "$1"; }
start vg-keeper.log vg-keeper
start vg-extender.log vg-extender
for path in /run/vg-keeper.lock /run/vg-extender/lock /run/lvm/hints /run/lock/lvm; do wait_for 5 is_closed $path; done
