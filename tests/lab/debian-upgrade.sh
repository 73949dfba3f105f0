#!/bin/sh
# A cluster goes from Debian 12 to 13, one host at a time, while a guest writes to its mirror. The hosts keep what they have
# written, and boot the other release's Xen, kernel and programs. Until its upgrade, node1 runs our last release.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
# This is the paper's cluster. lab/upgrade-packages and lab/upgrade-raid1 have NVMe/TCP and the seal.
transport=aoe mirror=md fencing=switch
. "$top/tests/lib/released.sh"
released 36cf108a aoe-vblade cluster-join vg-keeper vg-tool xen-domctl xen-keeper
export LAB_DEBIAN=12
hosts_up 2
cleanup clues
tar -C "$old" -cf "$tmp/released.tar" .
"$LAB" push node1 "$tmp/released.tar" /run/
on node1 'mkdir /run/first && tar -C /run/first -xf /run/released.tar && rm /run/released.tar'
a_kept_domain
# shellcheck disable=SC2016 # for the host's shell
equal 'the keeper of node1' "$(on node1 'readlink /proc/$(cat /run/xen-keeper.pid)/exe')" /run/first/xen-keeper
on node1 'xen-domctl enroll web --reset prefer'

step() { echo "$1" && mark; }
is_on() { wait_for 120 stands "up: on $1" && all_is_whole && runs_on; }
moves() { on "$1" "PATH=/run/first:\$PATH xen-domctl migrate web $2" && is_on "$2"; }
# upgrade HOST: by hand, in a maintenance. lab/upgrade-packages runs rolling-upgrade.
upgrade() {
    ask xen-domctl maintenance "$1" on
    wait_for 120 ask xen-domctl maintenance "$1"
    on "$1" 'cluster-leave --wait && sync'
    "$LAB" kill "$1"
    LAB_DEBIAN=13 "$LAB" start --upgrade "$1"
    equal "Xen of $1" "$(on "$1" 'xl info xen_version | cut -d. -f1,2')" 4.20
    wait_for 60 all_joined
    ask xen-domctl maintenance "$1" off
}

step 'the guest moves from the released version to this one'
moves node1 node2
step 'and back'
moves node2 node1

step 'node2 gets Debian 13'
upgrade node2
is_on node1
step 'the guest moves from Xen 4.17 to 4.20'
moves node1 node2
step 'Xen 4.17 does not take it back, and it runs on'
fails 2 on node2 'xen-domctl migrate web node1'
on node1 'dmesg | grep "Unable to restore HVM context"'
is_on node2

step 'it returns when node1 has Debian 13 too'
upgrade node1
is_on node2
moves node2 node1
