#!/bin/sh
# A domain whose only disk is mirrored by its host. It moves while it writes, lives through the loss of either host, and
# loses no record that it has acknowledged.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
mirror=raid1
hosts_up 2
cleanup clues
a_kept_domain
legs='vg/root_rimage_0 vg/root_rimage_1'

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
here=node1
legs_are_equal
