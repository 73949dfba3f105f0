#!/bin/sh
# The only volume of a running guest on Xen gets a mirror. The guest migrates, a leg moves to another disk, and is rebuilt
# when that disk dies. The guest never boots again.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
hosts_up 2
cleanup clues
start client "$LAB" net "$lab_bin/records" listen 192.168.100.254:9999
a_kept_cluster 'xen-domctl receive' xen-keeper
a_raid_guest
on node1 'vg-tool lvchange -aey vg/root'
await node1 60 'vg-tool lvconvert -y -m 0 vg/root /dev/etherd/e0.1'
on node1 'vg-tool lvchange -an vg/root'
enroll_with '--copies 1' xenU
goes_on
is_mirrored() { wait_for 60 are_current vg/root_rimage_0 vg/root_rimage_1 && runs_on; }
step() { echo "$1" && mark; }

step 'it gets a mirror, from the other host'
on node2 'vg-tool lvconvert -y -m 1 vg/root'
is_mirrored

step 'it migrates'
on node1 'xen-domctl enroll web --reset prefer,copies --rebuild-after 10 && xen-domctl migrate web node2'
here=node2 other=node1
is_mirrored
equal 'devices on the host that it has left' 'No devices found' "$(on node1 'dmsetup ls')"

step 'a leg moves'
a_spare_disk node1
on node1 'vg-tool pvmove /dev/vdc'
is_mirrored

step 'its new disk dies, and it is rebuilt on the former one'
"$LAB" break node1 vdb
only_current node2
is_mirrored
legs_are_equal
