#!/bin/sh
# Each error of a disk is seen, whatever lies on the volume: no sound sector fails, no legs differ in sync, and the check names
# the trouble. node2's errors pass the gates, and the others' wait there. No Xen. lab/sectors has the reads of plain mirrors.
# In steps: each has its own volumes.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
beside_snapshot
busy_target
grown_writes
flush
flush_of_another
unrecorded_flush
last_flush
late_keeper
final_flush
forced_zeros
crossed_drops
failed_growth
END
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
sector=$((6 << 20 | 1536))

setup() {
    flawed_hosts --medium-errors node2
    give_volume_tests node1
}

runs_alone() { await node1 30 'dmsetup status vg-data-real | grep -E " (A-|-A) "'; }
# rewrites MIB: that megabyte of the pattern, with a flush.
rewrites() {
    on node1 "zcat /var/pattern.gz | timeout 60 dd of=/dev/vg/data bs=1M skip=$1 seek=$1 count=1 iflag=fullblock oflag=direct conv=fsync status=none"
}
# loses HOST LV BYTE: the next write of that sector is lost, and the next flush says so. Linux tries it six times on NVMe.
loses() {
    spoil "$@" && rm "$(flaws "$1")"/bad-*
    if [ "$1" = node2 ]; then echo 6; else echo 1; fi >"$(flaws "$1")/lost-$(cat "$tmp/byte")"
}
# is_told PATTERN: the check says that, until its command is typed.
is_told() {
    finds "$1"
    wait_for 60 is_well_by_advice
}

# A backup takes a snapshot. The volume was converted while it was in use, and the resync has stopped at the bad sector.
beside_snapshot() {
    for source in node2 node3; do
        a_volume data $source
        spoil $source data "$sector"
        vg lvconvert -y -m 1 vg/data /dev/vdc
        finds 'stalled vg/data'
        vg lvcreate -qq -s -L 4M -n frozen vg/data /dev/vdc
        for _ in 1 2; do
            fails_to_read data "$sector"
            reads data $((sector + 4096))
            rewrites 1
        done
        finds 'critical unreadable vg/data'
        vg lvremove -qq -y vg/frozen
        wait_for 60 is_well_by_advice
        has_pattern data "$sector" node1 $source
        is_removed data
    done
}

# md stops a resync at a bad sector only if no request to the new leg is under way. Otherwise it goes on behind the sector.
busy_target() {
    for source in node2 node1; do
        a_volume data $source
        spoil $source data "$sector"
        echo 200 >"$(flaws node3)/slow"
        on node1 'rm -f /run/enough; for block in 0 1 2 3; do
            zcat /var/pattern.gz | dd of=/run/block$block bs=64k skip=$block count=1 iflag=fullblock status=none
            setsid sh -c "until [ -e /run/enough ]; do
                dd if=/run/block$block of=/dev/vg/data bs=64k seek=$block oflag=direct status=none; done" >>/run/writers 2>&1 &
        done'
        vg lvconvert -y -m 1 vg/data "$(disk node3)"
        await node1 60 'dmesg | grep "unrecoverable I/O read error"'
        wait_for 60 eval 'has_finding "stalled vg/data" || are_on node1 data "$source node3"'
        are_on node1 data "$source old:node3" || fail 'the new leg counts as in sync, and lacks what lies around the bad sector'
        on node1 'touch /run/enough; dmesg -c >/dev/null'
        await node1 30 '! pidof dd'
        equal 'what the writers have met' "$(on node1 'cat /run/writers')" ''
        rm "$(flaws node3)/slow"
        wait_for 60 is_well_by_advice
        has_pattern data "$sector" $source node3
        is_removed data
    done
}

# A disk stops taking writes under a volume that was converted, has grown, and has a snapshot.
grown_writes() {
    for worn in node2 node3; do
        a_volume data node1
        vg lvconvert -y -m 1 vg/data "$(disk $worn)"
        has_legs data node1 $worn
        vg lvextend -qq -L 16M vg/data
        await node1 30 'dmsetup status vg-data-real | grep "AA .* idle"'
        vg lvcreate -qq -s -L 8M -n frozen vg/data /dev/vdc
        touch "$(flaws $worn)/frozen"
        on node1 'echo grown | timeout 60 dd of=/dev/vg/data bs=4k seek=3500 conv=sync,fsync oflag=direct status=none'
        has_legs data node1 old:$worn
        finds "vg/data\|$worn cannot write"
        reads_pattern frozen
        rm "$(flaws $worn)/frozen"
        has_legs data node1 $worn
        bytes_on $worn data | grep -aq grown || fail 'the write has not reached the other leg'
        is_removed frozen data
    done
}

# md ignores the error of node2's disk. A gate sends the flush to the others again, and then it succeeds.
flush() {
    for loser in node2 node1 node3; do
        other=node1
        [ $loser != node1 ] || other=node3
        a_volume data $other $loser
        loses $loser data "$sector"
        # A quick resync would be over between two looks.
        resyncs_take 100
        began=$(date +%s)
        rewrites 6
        is_flawless
        has_legs data $other old:$loser
        await node1 30 'dmsetup status vg-data-real | grep -E " (A[-aD]|[-aD]A) "'
        took=$(($(date +%s) - began))
        [ "$took" -le 30 ] || fail "the leg has left its mirror after $took s, and vg-keeper(8) says within 30"
        resyncs_take 200000
        is_told "warning unflushed $loser: the disk .* has failed to flush"
        has_legs data $other $loser
        has_pattern data '' $other $loser
        is_removed data
    done
}

# The disk tells only the first one who flushes, and that is neither the volume nor its host.
flush_of_another() {
    a_volume data node1 node3
    loses node3 data "$sector"
    on node1 'zcat /var/pattern.gz | dd of=/dev/vg/data bs=1M skip=6 seek=6 count=1 iflag=fullblock oflag=direct status=none'
    fails 1 on node3 'sync /dev/vdc'
    is_told 'unflushed node3'
    has_legs data node1 node3
    has_pattern data '' node1 node3
    is_removed data
}

# node3's vg-keeper reaches no cluster when the flush fails, and the next one finds what a reboot would leave.
unrecorded_flush() {
    a_volume data node1 node3
    loses node3 data "$sector"
    stop node3 vg-keeper
    daemon node3 vg-keeper vg-keeper --socket /nowhere
    on node1 'zcat /var/pattern.gz | dd of=/dev/vg/data bs=1M skip=6 seek=6 count=1 iflag=fullblock oflag=direct status=none'
    fails 1 on node3 'sync /dev/vdc'
    await node3 30 'grep e0.3 /var/lib/vg-keeper/failed-flushes'
    stop node3 vg-keeper
    on node3 'rm /run/vg-keeper/log-position; sed -i "s/$(cat /proc/sys/kernel/random/boot_id)/former/" /var/lib/vg-keeper/failed-flushes'
    daemon node3 vg-keeper vg-keeper
    is_told 'unflushed node3'
    has_legs data node1 node3
    has_pattern data '' node1 node3
    is_removed data
}

last_flush() {
    a_volume data node1 node2
    touch "$(flaws node1)/dead"
    runs_alone
    loses node2 data "$sector"
    rewrites 6
    finds 'critical unflushed .* had the only copy of vg/data: flushed writes may be lost'
    echo 'that outlasts vg-keeper, and the files that a reboot would remove'
    for host in node1 node2; do stop $host vg-keeper && on $host 'rm -f /run/vg-keeper/unflushed' && daemon $host vg-keeper vg-keeper; done
    reads data 0
    revive_disk node1
    has_legs data node1 node2
    is_told 'critical unflushed .* vg/data'
    has_pattern data "$sector" node1 node2
    is_removed data
}

keepers_get() { for host in node1 node2; do on $host "kill -$1 \$(cat /run/vg-keeper.pid)"; done; }
# The volume is released before any vg-keeper has read the kernel's log.
late_keeper() {
    a_volume data node1 node2
    loses node2 data "$sector"
    keepers_get STOP
    rewrites 6
    vg lvchange -an vg/data
    keepers_get CONT
    is_told 'warning unflushed .* has failed to flush'
    has_legs data node1 node2
    has_pattern data '' node1 node2
    is_removed data
}

# The flush that fails is vg-tool's own, after the volume's device is gone. No vg-keeper looks.
final_flush() {
    a_volume data node1
    a_guest db data
    loses node1 data "$sector"
    keepers_get STOP
    on node1 'zcat /var/pattern.gz | dd of=/dev/vg/data bs=1M skip=6 seek=6 count=1 iflag=fullblock oflag=direct status=none'
    on node1 'timeout 60 xen-domctl destroy db'
    has_finding 'critical unflushed node1: .* only copy of vg/data'
    keepers_get CONT
    vg lvrename vg/data kept
    is_told 'critical unflushed node1: .* only copy of vg/kept'
    is_removed kept
}

# The sector is in a region that nobody has written while the other leg was away.
forced_zeros() {
    a_volume data node2 node3
    on node1 'vg-tool lvchange -an vg/data; vg-tool lvchange -aey vg/data'
    touch "$(flaws node3)/dead"
    runs_alone
    spoil node2 data "$sector"
    # The kernel logs only ten failed requests in five seconds, and these come first.
    on node1 "for read in \$(seq 25); do dd if=$(disk node3) of=/dev/null count=1 iflag=direct status=none; done 2>/dev/null
        ! dd if=/dev/vg/data of=/dev/null skip=$((sector / 512)) count=1 iflag=direct status=none"
    finds 'unreadable vg/data'
    vg lvchange -y --zero-unreadable --force vg/data
    revive_disk node3
    has_legs data node2 node3
    has_pattern data "$sector" node2 node3
    is_removed data
}

# md drops leg 0 just after vg-keeper has decided to drop leg 1, which then takes a write alone. The test has vg-keeper's part.
crossed_drops() {
    a_volume data node2 node3
    on node1 'echo older | dd of=/dev/vg/data bs=512 seek=12291 conv=sync,fsync oflag=direct status=none; kill -STOP $(cat /run/vg-keeper.pid)'
    touch "$(flaws node2)/frozen"
    rewrites 6
    rm "$(flaws node2)/frozen"
    on node1 'set -e; dmsetup status vg-data-real | grep " DA "
        cluster-stat keys xen/mirrors/ --json | jq -c "{id: 1, op: \"put\", key, value: (.value | fromjson | .legs[1].current = false | tojson)}" |
            socat -t 5 - UNIX:/run/cluster/cluster-join.sock,shut-none | grep revision
        for gate in vg-data_rimage_1 vg-data_rmeta_1; do
            dmsetup message $gate 0 fail_if_no_path; dmsetup message $gate 0 fail_path /dev/mapper/$gate-path
        done'
    has_legs data node2 old:node3
    stop node1 vg-keeper KILL && daemon node1 vg-keeper vg-keeper
    has_legs data node2 node3
    has_pattern data '' node2 node3
    is_removed data
}

# The kernel refuses the second table of a growth. In the first one, md would set no bit for a write to the new space.
failed_growth() {
    a_volume data node1 node3
    fails 5 on node1 'REFUSE_TABLE="min_recovery_rate 0" LD_PRELOAD=/run/volumes/calls.so vg-tool lvextend -L 16M vg/data'
    rewrites 1
    ! on node1 'dmsetup table vg-data-real' | grep 'min_recovery_rate 1' || fail 'the volume was written on the table of its growth'
    await node1 30 'blockdev --getsize64 /dev/vg/data | grep -x 16777216 && dmsetup status vg-data-real | grep "AA .* idle"'
    has_legs data node1 node3
    is_removed data
}

run_steps
