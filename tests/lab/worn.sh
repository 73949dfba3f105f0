#!/bin/sh
# Worn disks: an old bad sector on the last copy, an SSD that has turned read-only, and a start beside a slow disk. node1's
# disk reports medium errors. No Xen.
# In steps: each has its own volumes.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
cold_sector
sector_in_crash
written_sector
read_only
read_only_start
read_only_last
slow_start
slow_resync
dying
dying_drive
END
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
cold=$((6 << 20 | 1536)) hot=$((10 << 20 | 512))

setup() { flawed_hosts --medium-errors node1; }

runs_alone() { await node1 30 'dmsetup status vg-data-real | grep " A- "'; }

# One sector is met while the other leg is away, and one afterwards.
cold_sector() {
    a_volume data node1 node2
    on node1 'vg-tool lvchange -an vg/data; vg-tool lvchange -aey vg/data'
    spoil node1 data "$cold" && spoil node1 data $((2 << 20))
    "$LAB" kill node2
    runs_alone
    fails_to_read data "$cold"
    all_hosts_run
    wait_for 30 is_well
    has_pattern data '' node1 node2
    reads_pattern data
    is_flawless
    is_removed data
}

# md asks the crashed leg for the sector in vain, and then drops the other one.
sector_in_crash() {
    a_volume data node1 node2
    spoil node1 data "$cold"
    "$LAB" kill node2
    fails_to_read data "$cold"
    runs_alone
    reads data 0
    all_hosts_run
    wait_for 45 is_well_by_advice
    has_pattern data '' node1 node2
    is_removed data
}

# Both sectors lie in a region that is written while the leg is away, and one of them is written itself.
written_sector() {
    a_volume data node1 node2
    touch "$(flaws node2)/dead"
    runs_alone
    on node1 "echo newer | dd of=/dev/vg/data bs=512 seek=$((hot / 512)) conv=sync,fsync oflag=direct status=none"
    spoil node1 data "$hot" && spoil node1 data $((hot + 65536))
    fails_to_read data "$hot"
    finds 'unreadable vg/data: .* bring its disk in node2 back'
    fails 5 vg lvchange -y --zero-unreadable vg/data
    says 'may have the data'
    revive_disk node2
    finds 'stalled vg/data'
    finds 'unreadable vg/data: .* at 1 more .* offers that of vg/data_rimage_1 as of 20'
    fails_to_read data "$hot"
    follow_advice >"$tmp/err"
    says 'get the bytes of vg/data_rimage_1 as of 20'
    has_legs data node1 node2
    has_pattern data '' node1 node2
    is_removed data
}

freezes() { touch "$(flaws "$1")/frozen"; }
thaws() { rm "$(flaws "$1")/frozen"; }
rewrites() { on node1 "zcat /var/pattern.gz | timeout 120 dd of=/dev/vg/$1 bs=1M iflag=fullblock oflag=direct conv=fsync status=none"; }

read_only() {
    a_volume data node1 node2
    a_volume inactive node1 node2
    vg lvchange -an vg/inactive
    a_guest db data
    on node1 'xen-domctl enroll db --rebuild-after 10'
    freezes node2
    rewrites data
    finds 'node2 cannot write 1 of its own disks'
    has_legs data node1 node3
    await node1 30 'xen-domctl heal --rebuild vg/inactive'
    has_legs inactive node1 node3
    has_pattern data '' node3 && has_pattern inactive '' node3
    echo 'new volumes avoid the disk, and the group is not written again and again'
    vg lvcreate -qq -y -m 1 -n new -L 4M vg
    has_legs new node1 node3
    await node1 60 '! vg-tool lvs -a | grep lost'
    before=$(vg vgs -o vg_seqno)
    on node2 'vg-tool vgchange --poll y vg'
    equal 'the sequence number' "$(vg vgs -o vg_seqno)" "$before"
    on node1 'xen-domctl destroy db; xen-domctl unenroll db'
    thaws node2
    is_removed data inactive new
}

# The disk with leg 0 comes back read-only from a crash.
read_only_start() {
    a_volume data node1 node2
    rewrites data
    "$LAB" kill node1
    freezes node1
    all_hosts_run
    vg lvchange -aey vg/data
    has_legs data old:node1 node2
    reads_pattern data
    thaws node1
    has_legs data node1 node2
    is_removed data
}

# The kernel knows that this disk is read-only. It has the only copy of most of the pattern, and a bad sector in the rest.
read_only_last() {
    a_volume data node1 node2
    on node1 'dd if=/dev/zero of=/dev/vg/data bs=1M count=8 oflag=direct conv=fsync status=none'
    touch "$(flaws node2)/dead"
    rewrites data
    vg lvchange -an vg/data
    freezes node1 && on node1 'blockdev --setro /dev/vdc'
    fails 5 vg lvchange -aey vg/data
    says 'its disk cannot be written'
    spoil node1 data "$hot"
    revive_disk node2
    finds 'unreadable vg/data: .* offers'
    follow_advice
    await node1 60 'vg-tool lvchange -aey vg/data'
    has_legs data old:node1 node2
    has_pattern data '' node2
    thaws node1 && on node1 'blockdev --setrw /dev/vdc'
    has_legs data node1 node2
    is_removed data
}

timed_start() {
    began=$(date +%s)
    on node1 'xen-domctl create db' >&2
    echo $(($(date +%s) - began))
}
slow_start() {
    a_volume data node1 node2
    a_volume more node1 node2
    a_guest db data more
    on node1 'xen-domctl shutdown db'
    usual=$(timed_start)
    on node1 'xen-domctl shutdown db'
    echo 1500 >"$(flaws node2)/slow"
    # A disk is slow only if that lasts.
    sleep 15
    took=$(timed_start)
    echo "    the start took $took s, and $usual s without the slow disk"
    [ "$took" -le $((usual + 10)) ] || fail 'the slow disk has held it up'
    finds 'slow node2'
    echo 'a start that needs a slow disk is a finding'
    on node1 'xen-domctl enroll db >/dev/null; xen-domctl destroy --again db'
    echo 6000 >"$(flaws node1)/slow"
    finds 'critical down db: .* its start stands still'
    rm "$(flaws node1)/slow" "$(flaws node2)/slow"
    wait_for 60 is_well
    on node1 'xen-domctl destroy db; xen-domctl unenroll db'
    is_removed data more
}

# The disk turns slow while it is being filled. Each write of the guest would wait for dozens of its requests.
slow_resync() {
    a_volume data node1 node2
    on node1 'mkfs.ext4 -q /dev/vg/data'
    a_guest db data
    begins_to_write node1 db
    resyncs_take 100
    news="tail -n +$(($(on node1 'wc -l </run/vg-keeper.log') + 1)) /run/vg-keeper.log"
    vg lvchange -y --rebuild "$(disk node2)" vg/data
    await node1 30 "$news | grep 'data_rimage_1 is [0-9]*% resynced'"
    echo 1500 >"$(flaws node2)/slow"
    began=$(date +%s)
    await node1 30 "$news | grep 'postpones the resync of vg/data_rimage_1 for'"
    # vg-keeper(8) says 15 s. Each request of the write that shows it takes 1.5 s.
    [ $(($(date +%s) - began)) -le 60 ] || fail "postponed only after $(($(date +%s) - began)) s"
    wait_for 30 has_written db $(($(acknowledged db) + 50))
    echo "    the guest has its speed again after $(($(date +%s) - began)) s"
    rm "$(flaws node2)/slow"
    resyncs_take 200000
    has_legs data node1 node2
    on node1 'kill $(cat /run/db.pid)'
    await node1 30 "records check --upto $(acknowledged db) /run/guests/db/records && xen-domctl shutdown db"
    is_removed data
}

# dies_slowly HOST OWNER SPARE: that host's disk fails each request after 7 s. The guest db runs on OWNER.
dies_slowly() {
    a_volume data "$2" "$1"
    a_volume more "$2" "$1"
    a_volume other "$2" "$3"
    on node1 'mkfs.ext4 -q /dev/vg/data'
    a_guest db data more && a_guest web other
    on node1 'set -e; xen-domctl shutdown db; xen-domctl shutdown web; cat /etc/xen/db.cfg' >"$tmp/db.cfg"
    on "$2" 'cat >/etc/xen/db.cfg; xen-domctl create db' <"$tmp/db.cfg"
    on node1 'cat /etc/xen/web.cfg' | on "$3" 'cat >/etc/xen/web.cfg'
    starts() { began=$(date +%s) && on "$1" "xen-domctl create $2" 2>"$tmp/err" && echo $(($(date +%s) - began)); }
    usual=$(starts "$3" web)
    on "$3" 'xen-domctl shutdown web'
    begins_to_write "$2" db
    echo 7000 >"$(flaws "$1")/slow" && touch "$(flaws "$1")/dead"
    has_legs data "$2" "old:$1"
    wait_for 30 has_written db $(($(acknowledged db) + 5))
    took=$(starts "$3" web)
    echo "    a start on $3 took $took s, and $usual s without the dying disk"
    [ "$took" -le $((usual + 10)) ] || fail 'the disk has held it up'
    began=$(date +%s)
    await "$2" 30 'xen-domctl heal db --rebuild'
    has_legs data "$2" "$3" && has_legs more "$2" "$3"
    echo "    both rebuilds have ended after $(($(date +%s) - began)) s"
    has_pattern more '' "$3"
    on "$2" 'kill $(cat /run/db.pid)'
    await "$2" 30 "records check --upto $(acknowledged db) /run/guests/db/records && xen-domctl shutdown db"
    on "$3" 'xen-domctl shutdown web'
    rm "$(flaws "$1")/slow" && revive_disk "$1"
    await node1 30 '! vg-tool pvs 2>&1 | grep -i "input/output"'
    is_removed data more other
}
dying() { dies_slowly node2 node1 node3; }
# Its errors pass the gates.
dying_drive() { dies_slowly node1 node2 node3; }

run_steps
