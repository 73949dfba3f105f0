#!/bin/sh
# A cluster goes from Debian 12 to 13, one host at a time, while a guest without disks runs. The hosts keep what they have
# written, and boot the other release's Xen, kernel and programs.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
between_looks=5
export LAB_DEBIAN=12
hosts_up 2
give_programs node1 node2
a_cluster node1 node2
daemon node1 receive xen-domctl receive

# upgrade NODE
upgrade() {
    on "$1" 'cluster-leave --wait && sync'
    "$LAB" kill "$1"
    LAB_DEBIAN=13 "$LAB" start --upgrade "$1"
    equal "Xen of $1" "$(on "$1" 'xl info xen_version | cut -d. -f1,2')" 4.20
    daemon "$1" cluster-join cluster-join
    await "$1" 60 cluster-stat
    daemon "$1" receive xen-domctl receive
    await "$1" 30 'grep receiving /run/receive.log'
}
# The guest counts, and would begin again after a boot.
count() { on "$1" 'cat /var/log/xen/console/guest-g*.log' | sed -n 's/.*count \([0-9]*\).*/\1/p' | sort -n | tail -n 1; }
has_passed() { [ "$(count "$1")" -gt "$2" ]; }
# moves FROM TO
moves() {
    # shellcheck disable=SC2016 # for the host's shell
    on "$2" 'for log in /var/log/xen/console/guest-g*.log; do : >"$log"; done'
    on "$1" "xen-domctl migrate g $2"
    wait_for 30 has_passed "$2" "$(count "$1")"
    ! on "$2" "grep -w 'count 1' /var/log/xen/console/guest-g*.log" || fail 'the guest has booted again'
}

upgrade node2
on node1 'cat >/etc/xen/g.cfg; xen-domctl create g' <<END
name = "g"
kernel = "/boot/vmlinuz-xenU"
memory = 128
extra = 'console=hvc0 $guest_arguments rdinit=/bin/sh -- -c "while echo count \$((n += 1)); do sleep 3; done"'
END
wait_for 120 has_passed node1 1

echo 'the guest moves from Xen 4.17 to 4.20'
moves node1 node2

echo 'Xen 4.17 does not take it back, and it runs on'
fails 2 on node2 'xen-domctl migrate g node1'
on node1 'grep "Unable to restore HVM context" /run/receive.log'
wait_for 30 has_passed node2 "$(count node2)"

echo 'it returns when its host has 13 too'
upgrade node1
moves node2 node1
