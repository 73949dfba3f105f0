#!/bin/sh
# A daemon that starts before its host has booted waits for its disk, for the address of its name, and for the
# interface with that address. If something can never come, the daemon ends at once.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires ip nsenter
private_mounts

mkdir "$tmp/disk"
echo "tmpfs $tmp/disk tmpfs defaults 0 0" >"$tmp/fstab"
echo '127.0.0.1 localhost' >"$tmp/hosts"
[ -e /etc/fstab ] || skip 'no /etc/fstab to put another one over'
mount --bind "$tmp/fstab" /etc/fstab
mount --bind "$tmp/hosts" /etc/hosts
conf 1
sed -i "s/name=\"$net.1\"/name=\"late.fivenines.test\"/" "$tmp/cluster.conf"

start late.log unshare -n cluster-join --conf "$tmp/cluster.conf" --node late.fivenines.test \
    --state "$tmp/disk/state" --socket "$tmp/1.sock" --key "$tmp/key"
late=$pid
waits() { wait_for 30 grep -q "waiting: .*$1" "$tmp/late.log"; }
waits "disk/state: tmpfs is not mounted at $tmp/disk yet"
nsenter -t "$late" -n ip link set lo up
[ -z "$(ls "$tmp/disk")" ] || fail 'it started over in the folder where its disk is to be'
mount -t tmpfs tmpfs "$tmp/disk"
cleanup "umount '$tmp/disk'"
waits 'late.fivenines.test: .*Temporary failure in name resolution'
# The file is mounted: written over, not replaced.
echo '10.99.0.1 late.fivenines.test' >>"$tmp/hosts"
waits "no interface has this node's address 10.99.0.1 yet"
nsenter -t "$late" -n ip address add 10.99.0.1/32 dev lo
quorate 1
[ -e "$tmp/disk/state/identity" ] || fail "$(ls -R "$tmp/disk")"
equal 'lines about waiting' "$(grep -c waiting: "$tmp/late.log")" 3
kill "$late"
wait "$late" || fail 'a daemon told to stop exited with an error'

fails 2 cluster-join --conf "$tmp/cluster.conf" --node nobody --state "$tmp/disk/state" --socket "$tmp/1.sock" --key "$tmp/key"
fails 2 cluster-join --conf "$tmp/no.conf" --state "$tmp/disk/state" --socket "$tmp/1.sock" --key "$tmp/key"
