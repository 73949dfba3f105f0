#!/bin/sh
# Hangs on real Xen. The watchdog of guest-setup restarts a guest whose kernel hangs, and neither it nor a failed probe
# restarts a guest whose requests wait in a gate. A guest that stays suspended is restarted.
# shellcheck disable=SC2016 # for the host's shell
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
requires perl getconf jq

address=192.168.100.101
in_guest() { echo "$1; exit" | on node1 "socat -t 10 -T 10 - TCP:$address:23,connect-timeout=3"; }
is_fed() { in_guest 'cat /sys/class/watchdog/watchdog0/state' | grep -x active; }
domid() { on node1 'xl domid web'; }
has_new_id() { new=$(domid) && [ "$new" != "$id" ]; }
restarts() {
    wait_for 60 has_new_id
    id=$new
    wait_for 60 is_fed
}
# gates PATTERN MESSAGE: sends the message to the path of each gate whose name matches.
gates() {
    on node1 'dmsetup table --target multipath | grep '"$1"' | while read -r name table; do
        dmsetup message "${name%:}" 0 '"$2"' "$(echo "$table" | grep -o "[0-9]*:[0-9]*")" || exit; done'
}
is_spared() {
    fails 1 on node1 "xen-domctl end-hung web $id --silent"
    grep -q "$1: requests wait for its disk" "$tmp/err" || fail "$(cat "$tmp/err")"
}

hosts_up 1
cleanup 'on node1 "tail -n 40 /run/xen-keeper.log"'
give_programs node1
a_cluster node1
for program in perl getconf; do
    command -v $program
    ldd "$(command -v $program)" | grep -o '/[^ ]*'
done | sort -u | tar -chf "$tmp/perl.tar" -T - 2>/dev/null
"$LAB" push node1 "$tmp/perl.tar" /run/
"$LAB" push node1 "$top/scripts/sbin/lib/guest-setup" /run/
on node1 'sh -e' <<'END'
vg-tool vgcreate vg /dev/vdb /dev/vdc
vg-tool lvcreate -n m0 -L 48M vg /dev/vdb </dev/null
vg-tool lvcreate -n m1 -L 48M vg /dev/vdc </dev/null
vg-tool lvcreate -n data -L 4M -m 1 --alloc anywhere vg </dev/null
/usr/lib/fivenines/make-guest /dev/vg/m0 /dev/vg/m1
mdadm --assemble /dev/md9 /dev/vg/m0 /dev/vg/m1
mkdir /run/guest
mount /dev/md9 /run/guest
tar -C /run/guest -xf /run/perl.tar
tar -chf - /lib/modules/*/modules.dep $(modprobe --show-depends xen_wdt | awk '$1 == "insmod" { print $2 }') | tar -C /run/guest -xf -
PATH=$PATH:/bin chroot /run/guest /bin/sh </run/guest-setup
mkdir /run/guest/etc/default
echo TIMEOUT=20 >/run/guest/etc/default/feed-xen-watchdog
printf '::once:%s\n' /usr/local/sbin/feed-xen-watchdog '/bin/nc -ll -p 23 -e /bin/sh' >>/run/guest/etc/inittab
umount /run/guest
mdadm --stop /dev/md9
vg-tool vgchange -an vg
END
on node1 'cat >/root/web' <<END
name = "web"
kernel = "/boot/vmlinuz-xenU"
memory = 128
vif = [ 'bridge=xenbr0' ]
disk = [ 'phy:vg/m0,sda1,w', 'phy:vg/m1,sda2,w', 'phy:vg/data,sdb1,w' ]
root = "/dev/md0 ro"
extra = "$guest_arguments ip=$address records=1000"
END
daemon node1 vg-keeper vg-keeper
daemon node1 xen-keeper xen-keeper
on node1 "xen-domctl create /root/web && xen-domctl enroll /root/web --best-effort --probe $address:23 --probe-restart 20"
wait_for 60 is_fed
id=$(domid)
mac=$(in_guest 'cat /sys/class/net/eth0/address')
in_guest 'cat /proc/[0-9]*/status' | grep 'VmLck:[[:space:]]*[1-9]' || fail 'the feeder is not locked into memory'
await node1 60 'cluster-stat keys xen/outages/web | grep place'

echo 'the gates hold for three times as long as the watchdog and the probe allow'
# vg-keeper would open the gates at once, because their disks work.
on node1 'kill -STOP $(cat /run/vg-keeper.pid)'
gates vg- fail_path
await node1 30 'cluster-stat keys xen/outages/web | grep "open[^}]*storage"'
on node1 "ip link set vif$id.0 nomaster"
held=$(last node1 web)
# The length of the wait is what is tested.
sleep 60
equal 'its id and its last record' "$(domid) $(last node1 web)" "$id $held"
is_spared vg/data
on node1 "ip link set vif$id.0 master xenbr0"
gates vg-data reinstate_path
is_spared vg/m0
gates vg-m reinstate_path
on node1 'kill -CONT $(cat /run/vg-keeper.pid)'
wait_for 30 passes node1 web $((held + 3))
equal 'its id' "$(domid)" "$id"

echo 'its kernel hangs, after a save and a restore have given it another watchdog'
on node1 'xen-domctl enroll web --reset probe-restart && xen-domctl save web /var/web && xen-domctl restore /var/web'
restarts
# The kernel spins for a day before it reports its panic to Xen.
in_guest 'echo 86400 >/proc/sys/kernel/panic; echo c >/proc/sysrq-trigger' || :
hung=$id
restarts
on node1 "grep 'Domain $hung has shut down, reason code 4' /var/log/xen/xl-web.log*"
equal 'its address' "$(in_guest 'cat /sys/class/net/eth0/address')" "$mac"

echo 'it stays suspended with a parked volume, as after a killed migration'
on node1 "vg-tool lvchange --park vg/data && xenstore-write /local/domain/$id/control/shutdown suspend"
restarts
on node1 'grep "stays suspended" /run/xen-keeper.log'
on node1 'timeout 10 dd if=/dev/vg/data of=/dev/null count=8 iflag=direct'
