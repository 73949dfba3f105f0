#!/bin/sh
# Our protection is never the outage: rebuilds of idle volumes, a source that dies, commands that meet a waiting gate, and a
# slow disk. The disks' bytes are compared with what was written. No Xen: md runs in the hosts.
# In steps: each has its own volumes.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
idle
one_of_two
source_dies
waiting_gate
full_pool
shared_pool
leftovers
slow
slow_bitmap
both_slow
END
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"

setup() { flawed_hosts; }

# Nobody writes: to the disk of a running guest, to that of a stopped one, and to two volumes of no guest.
idle() {
    for name in running stopped active inactive; do a_volume $name node1 node2; done
    a_guest running running && a_guest stopped stopped
    on node1 'set -e; for guest in running stopped; do xen-domctl enroll $guest --rebuild-after 30; done
        xen-domctl shutdown stopped; vg-tool lvchange -an vg/inactive'
    wait_for 30 is_well
    "$LAB" kill node2
    await node1 30 'cluster-stat --check | grep "stale_copies=4;"'
    finds 'vg/inactive has an old copy, .*rebuild in 5[0-9]m'
    has_legs active node1 old:node2
    for name in active inactive; do await node1 30 "xen-domctl heal --rebuild vg/$name"; done
    for name in running stopped active inactive; do
        has_legs $name node1 node3
        has_pattern $name '' node3
    done
    await node1 60 'vg-tool pvs --noheadings -o pv_attr,pv_pe_alloc_count | grep "m  *0$"'
    echo 'a leg that was filled without the kernel starts alone, and beside its source'
    vg lvchange -aey vg/inactive
    await node1 30 'dmsetup status vg-inactive-real | grep "AA .* idle"'
    reads_pattern inactive
    all_hosts_run
    on node1 'set -e; xen-domctl destroy running; xen-domctl unenroll running; xen-domctl unenroll stopped'
    legs_in_sync_are_equal
    for name in running active inactive; do vg lvremove -qq -y vg/$name; done
    touch "$(flaws node1)/dead"
    equal 'what the new leg reads' "$(on node3 'vg-tool lvchange -aey vg/stopped && dd if=/dev/vg/stopped bs=1M iflag=direct status=none | cksum
        vg-tool lvchange -an vg/stopped')" "$(cksum <"$tmp/pattern")"
    revive_disk node1
    is_removed stopped
}

# node2 has a second disk, which goes on working.
one_of_two() {
    on node2 'vg-tool vgextend -qq vg /dev/vdb'
    also_exports node2 1 2 /dev/vdb
    for host in node1 node3; do await $host 30 'aoe-discover && aoe-stat e1.2'; done
    a_volume inactive node1 node2
    vg lvcreate -qq -y -m 1 -n spared -L 4M vg /dev/vdc /dev/etherd/e1.2
    has_legs spared node1 node2
    vg lvchange -an vg/inactive vg/spared
    touch "$(flaws node2)/dead"
    finds 'vg/inactive has an old copy, .*rebuild in [1-5]m'
    on node1 'cluster-stat --check | grep "stale_copies=1;"'
    await node1 30 'xen-domctl heal --rebuild vg/inactive'
    has_legs inactive node1 node3
    has_pattern inactive '' node3
    revive_disk node2
    is_removed inactive spared
    on node1 'vg-tool vgreduce -qq vg /dev/etherd/e1.2'
    ends_export node2 1 2
    for host in node1 node3; do await $host 30 'aoe-flush e1.2; ! aoe-stat e1.2'; done
}

source_dies() {
    a_volume data node1 node2
    touch "$(flaws node2)/dead"
    has_legs data node1 old:node2
    resyncs_take 100
    await node1 30 'xen-domctl heal --rebuild vg/data'
    equal 'the volumes with the former extents' "$(vg lvs -a -o lv_name 2>/dev/null | grep -c lost)" 2
    await node1 60 'dmsetup status vg-data-real | grep "Aa .* recover"'
    "$LAB" kill node1
    await node3 60 'cluster-stat --json | jq -e ".members[] | select(.name == \"node1\") | .state == \"fenced\""'
    await node3 60 'vg-tool lvchange -aey vg/data 2>&1 | grep "has never had all data"'
    fails 5 on node3 'vg-tool lvchange -aey --accept-stale whatever vg/data'
    says 'has never had all data'
    echo 'the lost disk returns, with the only complete copy'
    revive_disk node2
    await node3 60 "$(grep -o 'vg-tool lvconvert.*' "$tmp/err") | grep 'is called off'"
    fails 5 on node3 'vg-tool lvchange -aey vg/data'
    says 'and lose what was written since 20'
    equal 'what it reads' "$(on node3 "$(grep -o 'vg-tool lvchange -aey --accept.*' "$tmp/err") &&
        dd if=/dev/vg/data bs=1M iflag=direct status=none | cksum")" "$(cksum <"$tmp/pattern")"
    all_hosts_run
    resyncs_take 200000
    has_legs data node1 node2
    has_pattern data '' node1 node2
    on node3 'vg-tool lvchange -an vg/data'
    is_removed data
}

waiting_gate() {
    a_volume data node2 node3
    a_guest db data
    vg lvcreate -qq -n other -L 4M vg /dev/vdc && vg lvchange -an vg/other
    touch "$(flaws node3)/dead"
    has_legs data node2 old:node3
    echo 'the last leg fails while a command waits for it in the kernel'
    # Each write is to take seconds, so it must reach the slow disk in many requests, and few at a time.
    limits=$(on node2 'cd /sys/block/vdc/queue; cat max_sectors_kb nr_requests | xargs; echo 16 >max_sectors_kb; echo 32 >nr_requests')
    echo 200 >"$(flaws node2)/slow"
    on node1 'zcat /var/pattern.gz >/run/pattern
        setsid sh -c "while dd if=/run/pattern of=/dev/vg/data bs=12M oflag=direct; do :; done" >/dev/null 2>&1 &'
    start snapshot.log on node1 'vg-tool lvcreate -s -L 4M -n data_then vg/data /dev/vdc; echo "ended with $?"'
    "$LAB" exec -n --timeout 120 node1 sh -c \
        'until for pid in $(pidof vg-tool); do cat /proc/$pid/task/*/stack; done 2>/dev/null | grep -q dm_wait_for; do :; done'
    touch "$(flaws node2)/dead" && rm "$(flaws node2)/slow"
    began=$(date +%s)
    on node2 "cd /sys/block/vdc/queue; echo ${limits% *} >max_sectors_kb; echo ${limits#* } >nr_requests"
    wait_for 90 grep 'ended with 5' "$tmp/snapshot.log"
    [ $(($(date +%s) - began)) -le 30 ] || fail 'vg-keeper(8) says that it waits for 15 s'
    finds 'critical waits vg/data: .* on node1 for its disk in node2'
    echo 'a command that comes later is refused, and nothing keeps the lock'
    fails 5 on node1 'timeout 90 vg-tool lvchange --maxrecoveryrate 1m vg/data'
    says 'wait for a disk that has failed'
    on node1 'timeout 60 vg-tool lvchange -aey vg/other && vg-tool lvchange -an vg/other' 2>"$tmp/err"
    ! grep 'is not finished' "$tmp/err" || fail 'a command for another volume has waited for the gate'
    echo 'the domain can be destroyed'
    on node1 'timeout 120 xen-domctl destroy db; ! dmsetup ls | grep vg-data'
    revive_disk node2 && revive_disk node3
    await node1 60 'vg-tool lvchange -aey vg/data'
    has_legs data node2 node3
    has_pattern data '' node2 node3
    is_removed data other
}

full_pool() {
    on node1 'set -e; vg-tool lvcreate -qq -T -L 4M vg/pool /dev/vdc; vg-tool lvcreate -qq -V 32M -T vg/pool -n thin'
    a_guest db thin
    on node1 'setsid dd if=/dev/zero of=/dev/vg/thin bs=1M count=8 oflag=direct >/dev/null 2>&1 &'
    finds 'waits vg/thin'
    on node1 'timeout 120 xen-domctl destroy db; ! dmsetup ls | grep vg-thin'
    is_removed pool
}

shared_pool() {
    on node1 'set -e; vg-tool lvcreate -qq -T -L 32M vg/pool /dev/etherd/e0.2; zcat /var/pattern.gz >/run/pattern
        for name in db web; do vg-tool lvcreate -qq -V 12M -T vg/pool -n $name; done'
    vg lvchange -an vg/db vg/web vg/pool
    a_guest db db && a_guest web web
    touch "$(flaws node2)/dead"
    for name in db web; do
        on node1 "setsid sh -c 'dd if=/run/pattern of=/dev/vg/$name bs=1M oflag=direct conv=fsync; echo \$? >/run/$name.ended' >/dev/null 2>&1 &"
    done
    finds 'waits vg/db' && finds 'waits vg/web'
    echo 'one guest ends, and the other loses nothing'
    fails 2 on node1 'timeout 120 xen-domctl destroy db'
    says 'share a pool or a snapshot with web'
    on node1 '! xl list | grep ^db && xl list | grep ^web && [ ! -e /run/web.ended ]'
    revive_disk node2
    await node1 30 'grep -x 0 /run/web.ended'
    reads_pattern web
    on node1 'set -e; xen-domctl destroy db; dmsetup ls | grep vg-db && exit 1; dmsetup status vg-pool-tpool | grep " rw "; xen-domctl destroy web'
    is_removed pool
}

# A half has an unfinished move and the snapshot of a backup when its disk dies.
leftovers() {
    on node1 'set -e; for half in 0 1; do vg-tool lvcreate -qq -y -n web_mirror$half -L 16M vg /dev/etherd/e0.$((half + 2)); done
        mdadm --quiet --create /dev/md9 --run --level=1 --raid-devices=2 --metadata=1.0 --bitmap=internal --assume-clean /dev/vg/web_mirror?
        mkfs.ext4 -q /dev/md9; mdadm --quiet --stop /dev/md9'
    a_guest web web_mirror0 web_mirror1
    is_whole web
    notes web kept
    on node1 'kill -STOP $(cat /run/vg-keeper.pid); vg-tool lvcreate -qq -s -L 4M --addtag domu-backup.web -n web_backup vg/web_mirror1 /dev/vdc
        vg-tool pvmove -b -n web_mirror1 /dev/etherd/e0.3 /dev/vdc'
    touch "$(flaws node3)/dead"
    on node1 'kill -CONT $(cat /run/vg-keeper.pid)'
    has_legs web node2 old:node3
    finds 'stalled vg: a move'
    await node1 30 'xen-domctl heal web --rebuild'
    has_legs web node1 node2
    revive_disk node3
    has_noted web kept
    on node1 'xen-domctl copies --forget web'
    is_removed web_mirror0 web_mirror1
}

slow() {
    a_volume data node1 node2
    on node1 'mkfs.ext4 -q /dev/vg/data'
    a_guest db data
    begins_to_write node1 db
    echo 2500 >"$(flaws node2)/slow"
    began=$(date +%s)
    has_legs data node1 old:node2
    [ $(($(date +%s) - began)) -ge 60 ] || fail 'dropped before a minute'
    [ $(($(date +%s) - began)) -le 90 ] || fail 'vg-keeper(8) says that it is dropped after a minute'
    finds 'slow node2: db has an old copy, .* its disk is slow; it is tried again in'
    wait_for 30 has_written db $(($(acknowledged db) + 50))
    fails 1 on node1 'xen-domctl heal db --rebuild'
    rm "$(flaws node2)/slow"
    has_legs data node1 node2
    ends_db
}
ends_db() {
    on node1 'kill $(cat /run/db.pid)'
    await node1 30 "records check --upto $(acknowledged db) /run/guests/db/records && xen-domctl shutdown db"
    for host in node1 node2; do on $host 'sync /dev/vdc'; done
    bytes_on node1 data >"$tmp/leg" && bytes_on node2 data | cmp - "$tmp/leg"
    is_removed data
}

# At this speed md clears its bitmap between two writes. So a write mostly waits for the leg's metadata, and its data rests.
slow_bitmap() {
    a_volume data node1 node2
    on node1 'mkfs.ext4 -q /dev/vg/data'
    a_guest db data
    begins_to_write node1 db
    echo 1500 >"$(flaws node1)/slow"
    began=$(date +%s)
    finds 'slow-writes vg/data: a write to vg/data on node1 takes over ten seconds, because its disk.* is slow'
    [ $(($(date +%s) - began)) -le 45 ] || fail "the check has said OK for $(($(date +%s) - began)) s"
    has_legs data node2 old:node1
    [ $(($(date +%s) - began)) -le 90 ] || fail 'vg-keeper(8) says that it is dropped after a minute'
    wait_for 30 has_written db $(($(acknowledged db) + 50))
    rm "$(flaws node1)/slow"
    has_legs data node1 node2
    ends_db
}

both_slow() {
    a_volume data node1 node2
    on node1 'mkfs.ext4 -q /dev/vg/data'
    a_guest db data
    begins_to_write node1 db
    for host in node1 node2; do echo 1500 >"$(flaws $host)/slow"; done
    finds 'slow-writes vg/data: a write'
    # A slow copy would be dropped by then.
    ends=$(($(date +%s) + 70))
    while [ "$(date +%s)" -lt $ends ]; do
        has_finding 'slow-writes vg/data: a write' >/dev/null || fail 'the warning comes and goes'
        sleep 3
    done
    are_on node1 data 'node1 node2' || fail 'a leg was dropped for one that is as slow'
    rm "$(flaws node1)/slow" "$(flaws node2)/slow"
    wait_for 20 is_well
    ends_db
}

run_steps
