#!/bin/sh
# A domain whose only disk is mirrored by its host. It moves while it writes, lives through the loss of either host, and
# loses no record that it has acknowledged.
. "$(dirname -- "$0")/lib.sh"
. "$(dirname -- "$0")/lib-lab.sh"
. "$(dirname -- "$0")/lib-failures.sh"
hosts_up 2
cleanup clues
start client "$LAB" net "$lab_bin/records" listen 192.168.100.254:9999
a_kept_cluster 'xen-domctl receive' xen-keeper
await node1 30 'aoe-discover && aoe-stat e0.1'
await node2 30 'aoe-discover && aoe-stat e0.0'
# Each half of a guest's mirror is a whole file system.
on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.1 && vg-tool lvcreate -m 1 -n root -L 32M vg &&
    vg-tool lvcreate -n half -L 32M vg && /usr/lib/fivenines/make-guest /dev/vg/root /dev/vg/half &&
    mdadm --zero-superblock /dev/vg/root && vg-tool lvremove -y vg/half && vg-tool vgchange -an vg'
domain_file | sed "s|^disk.*|disk = [ 'phy:vg/root,sda1,w' ]|; s|/dev/md0|/dev/xvda1|" | on node1 'cat >/root/web'
on node1 'xen-domctl enroll /root/web --prefer node1'
legs='vg/root_rimage_0 vg/root_rimage_1'
wait_for 60 has_reports 5
wait_for 30 are_current "$legs"

echo 'it moves, and the volume is active on one host at a time'
mark
on node1 'xen-domctl migrate web node2'
runs_on 60000
equal 'devices on the host that it has left' 'No devices found' "$(on node1 'dmsetup ls')"
on node2 'dmsetup status vg-root-real' | grep -q 'raid1 2 AA' || fail "$(on node2 'dmsetup status')"
in_guest 'cat /sys/block/xvda1/queue/write_cache' | grep -q 'write back' || fail 'the guest sends no flushes'

echo 'the other host loses its power'
mark
"$LAB" kill node1
wait_for 30 are_current vg/root_rimage_1
runs_on 60000
fails 1 ask xen-domctl maintenance node2 on
boots node1
wait_for 60 all_joined
wait_for 60 are_current "$legs"

echo 'its own host loses its power'
mark
"$LAB" kill node2
comes_back node1
are_current vg/root_rimage_0 || fail "$(ask xen-domctl copies)"

echo 'it was writing to both legs at that time, and they become equal'
boots node2
wait_for 60 all_joined
wait_for 60 are_current "$legs"
# shellcheck disable=SC2016 # for that shell
on node1 'xen-domctl pause web; for leg in 0 1; do dd if=/dev/mapper/vg-root_rimage_$leg bs=4M iflag=direct status=none | md5sum; done' >"$tmp/sums"
equal 'different legs' "$(wc -l <"$tmp/sums") $(sort -u "$tmp/sums" | wc -l)" '2 1'
