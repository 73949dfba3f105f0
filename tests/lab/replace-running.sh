#!/bin/sh
# A host that runs is replaced, on the hosts of tests/lib/replacing.sh. Each byte arrives, and no leg is ever stale.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
programs
cluster programs
running_host cluster
END
. "$top/tests/lib/replacing.sh"

sums() { on "$1" 'vg-tool lvchange -qq -aey vg/plain vg/resting; for name in plain resting; do dd if=/dev/vg/$name bs=1M iflag=direct status=none | cksum; done'; }
# `plain' has no mirror, and stays active on node2. So that host has a lock, and its watchdog is armed.
running_host() {
    on node2 'vg-tool lvcreate -qq -y -n plain -L 8M vg /dev/vdb; vg-tool lvchange -qq -aey vg/resting
        dd if=/dev/urandom of=/dev/vg/plain bs=1M count=8 oflag=direct status=none
        dd if=/dev/urandom of=/dev/vg/resting bs=1M count=16 oflag=direct status=none'
    written=$(sums node2)
    on node2 'vg-tool lvchange -qq -an vg/resting'
    before=$(legs)
    example fivenines-guide.7 replace-host s/sdb/vdb/
    equal 'the legs, of which none has been stale' "$(legs)" "$before"
    equal 'the nodes, and the fencings' "$(on node1 'cluster-stat nodes --json | jq -r .name; cluster-fence history' | xargs)" 'node1 node3 node4'
    await node2 60 '! systemctl is-enabled fivenines.target && ! pidof cluster-join nvme-disks'
    "$LAB" kill node2
    has_only node4 vdb
    equal 'the bytes' "$(sums node4)" "$written"
    on node4 'vg-tool lvchange -qq -an vg/plain vg/resting'
    is_whole_with node4
    on node1 "records check --upto $(acknowledged db) /run/guests/db/records"
    legs_in_sync_are_equal vg/db
}

run_steps
