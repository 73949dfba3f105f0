# The guest has a volume without a mirror and with `disk_timeouts', on the other host. That host's storage cable is
# pulled: a write to the volume fails, and the guest goes on.
# shellcheck shell=sh disable=SC2154,SC2034,SC2016 # see tests/lib/failures.sh
on "$here" "vg-tool lvcreate -y -n scratch -L 4M vg /dev/etherd/e0.$((${other#node} - 1))"
shuts_down
enroll xenU "'phy:vg/scratch,sdb1,w'" "disk_timeouts = [ 'sdb1=5' ]"
on "$here" 'xen-domctl create web'
comes_back "$here"
all_is_whole
mark
writes_scratch() { in_guest 'dd if=/dev/zero of=/dev/xvdb1 count=8 oflag=direct 2>/dev/null; echo $?'; }
equal 'the result while the cable is in' "$(writes_scratch)" 0
"$LAB" cut "$other" eth1
equal 'the result after the timeout' "$(writes_scratch)" 1
runs_on
"$LAB" join "$other" eth1
all_is_whole
without_more_disks
on "$here" 'vg-tool lvremove -y vg/scratch'
