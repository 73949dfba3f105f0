#!/bin/sh
# A disk dies under a Debian guest of domu-new on Xen. With nothing typed, its half is made anew on a spare disk, and the
# guest resyncs it.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/guests.sh"
hosts_up 2 --disk 320M --disk 640M
cleanup clues
give_scripts node1 node2
a_kept_cluster 'xen-domctl receive' xen-keeper
a_raid_group
a_template node1 vg/virgin /dev/vdc
on node1 "domu-new --guest-mirror --from vg/virgin --memory 128 --extra '$guest_arguments' web --ip 192.168.100.101 \
    --disks /dev/vdc,/dev/etherd/e0.1 --no-enroll && xen-domctl create web && xen-domctl enroll web --rebuild-after 10"
a_spare_disk node2
answers() { "$LAB" net ping -c 1 -W 1 192.168.100.101; }
wait_for 120 answers
id=$(on node1 'xl domid web')

"$LAB" break node2 vdc
wait_for 60 are_current vg/web_mirror0
wait_for 180 are_current vg/web_mirror0 vg/web_mirror1
answers
equal 'the domain' "$(on node1 'xl domid web')" "$id"

echo 'the spare disk has what the other one has'
on node1 'xen-domctl shutdown web'
start_of() { on node1 "vg-tool lvs --noheadings -o seg_pe_ranges vg/$1" | sed 's/.*:\([0-9]*\)-.*/\1/' | awk '{ print $1 * 4 + 1 "M" }'; }
# md's superblock and bitmap are in the last MiB of a half.
size=$(on node1 'vg-tool lvs --noheadings --nosuffix --units b -o lv_size vg/web_mirror0')
on node1 'sync /dev/vdc'
on node2 'sync /dev/vdb'
cmp -n $((size - (1 << 20))) "$LAB_DIR/node1/vdc.img" "$LAB_DIR/node2/vdb.img" "$(start_of web_mirror0)" "$(start_of web_mirror1)"
