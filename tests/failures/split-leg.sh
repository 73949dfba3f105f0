# A leg that lies on two disks is rebuilt while the guest writes. The guest then moves there and back, and no leg becomes stale.
# Needs raid1.
# shellcheck shell=sh disable=SC2154,SC2034,SC2016 # see tests/lib/failures.sh
a_spare_disk "$other"
spare=/dev/etherd/e1.0 far=/dev/etherd/e0.$((${other#node} - 1))
on "$here" "set -e; vg-tool lvcreate -y -m 1 -n split -L 8M vg /dev/vdc $far; vg-tool lvextend -L 16M vg/split /dev/vdc $spare"
shuts_down
enroll xenU "'phy:vg/split,sdb1,w'"
on "$here" 'xen-domctl create web'
comes_back "$here"
has_split_legs() { [ "$(copies_of web --json | jq 'select(.volume | startswith("vg/split")) | .current' | xargs)" = "$*" ]; }
wait_for 60 has_split_legs true true
mark
limits() { on "$here" "echo $1 | tee /proc/sys/dev/raid/speed_limit_min >/proc/sys/dev/raid/speed_limit_max"; }
limits 500
on "$here" "vg-tool lvchange -y --rebuild $far vg/split"
await "$here" 60 'dmsetup status vg-split-real | grep -E " Aa [1-9][0-9]*/.* recover"'
in_guest 'dd if=/dev/urandom of=/dev/xvdb1 count=8 oflag=direct 2>/dev/null'
on "$here" 'dmsetup status vg-split-real' | grep ' Aa ' || fail 'the write has come after the rebuild'
limits 200000
wait_for 60 has_split_legs true true
begins_orderly
on "$here" "xen-domctl migrate web $other"
on "$other" "xen-domctl migrate web $here"
was_orderly
runs_on 60000
without_more_disks
legs_in_sync_are_equal vg/split
on "$here" "vg-tool lvremove -y vg/split && vg-tool vgreduce vg $spare"
ends_export "$other" 1 0
