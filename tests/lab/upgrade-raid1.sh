#!/bin/sh
# The README's cluster goes from 0.6.0 to this version, one node at a time, while a guest writes. Then the
# guest's host loses its power. The test replaces the programs by hand; lab/upgrade-packages runs rolling-upgrade.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/released.sh"
released 36cf108a cluster-join cluster-leave cluster-stat nvme-disks vg-keeper vg-tool xen-domctl xen-keeper
hosts_up 2
cleanup clues
new=$lab_bin lab_bin=$tmp/programs
mkdir "$lab_bin"
find "$new" "$old" -maxdepth 1 -type f -executable -exec cp -t "$lab_bin" {} \;
a_kept_domain
lab_bin=$new
for host in node1 node2; do
    git -C "$top" show 36cf108a:scripts/dist/seal | on $host 'sed "1s|/bin/sh|/bin/bash|" >/etc/cluster/seal'
done
has_old() { equal 'nodes with 0.6.0' "$(ask cluster-stat nodes --json | jq -s 'map(select(.version == "0.6.0")) | length')" "$1"; }
has_old 3

# upgrade HOST: the old daemons run beside the new programs until the reboot.
upgrade() {
    echo "$1 gets this version"
    mark
    on "$1" "xen-domctl maintenance $1 on"
    wait_for 120 ask xen-domctl maintenance "$1"
    give_programs "$1" && give_seal "$1"
    on "$1" 'cluster-leave --wait && sync'
    "$LAB" kill "$1"
    boots "$1"
    wait_for 60 all_joined
    ask xen-domctl maintenance "$1" off
    all_is_whole
    runs_on
}
upgrade node2
has_old 2
upgrade node1
has_old 1

echo 'the witness gets it'
end "$witness"
witness_starts
all_is_whole
runs_on
has_old 0
legs_are_equal
on "$here" 'xen-domctl scrub web'

echo "the guest's host loses its power"
wait_for 30 has_short_bound "$here"
loses_power_and_is_fenced "$here"
fencings_of "$here" | tail -n 1 | grep ' 20... ms have passed' || fail "not the short bound: $(fencings_of "$here")"
comes_back "$other"
boots "$here"
all_is_whole
legs_are_equal
