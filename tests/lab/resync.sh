#!/bin/sh
# The legs of a raid1 volume are equal whenever both count as current: after a crash, after a failover, after a killed
# vg-tool. And the volume stands still while the loss of a leg cannot be recorded.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016,SC2317 # commands for the hosts, and steps that are called by their names
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
# The switch is quicker, and a watchdog would reset the host whose cluster-join is stopped on purpose.
fencing=switch
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
$(printf '%s\n' setup clean reads both grown source_dies failover killed dropped throttled turns local_group under_writer at_once)
END

setup() {
    hosts_up 2 --no-xen --disk 16M --disk 256M
    cleanup '[ "$status" = 0 ] || for host in node1 node2; do on $host "dmesg | tail -n 40; dmsetup status"; done'
    a_kept_cluster
    a_raid_group
}

# The steps have a volume each, and $lv is its name.
legs() {
    ask cluster-stat keys xen/mirrors/ --json |
        jq -r --arg leg "vg/${lv}_rimage_" '.value | fromjson | .legs[] | select(.volume | startswith($leg)) | .current' | xargs
}
has_legs() { [ "$(legs)" = "$*" ]; }
# is_idle HOST: the kernel has nothing to copy, and has cleared the bitmap.
is_idle() {
    await "$1" 60 "dmsetup status vg-$lv-real | grep -q 'AA .* idle'"
    wait_for 90 has_clean_bitmap 0
}
has_clean_bitmap() { cmp -n 1 "$LAB_DIR/node$(($1 + 1))/vdc.img" /dev/zero $(($(place "$lv" "meta_$1") + 4352)); }
has_cleared() {
    ! has_clean_bitmap 1 &&
        cmp -n 8 "$LAB_DIR/node2/vdc.img" "$LAB_DIR/node2/vdc.img" $(($(place "$lv" meta_1) + 16)) $(($(place "$lv" meta_1) + 4128))
}
a_volume() {
    # Its extents may have been those of another step, so each text that is written ends with this.
    lv=$1 unique=$(now)
    a_raid "$lv" 16
    is_idle node1
}
# writes HOST MIB TEXT
writes() { on "$1" "echo $3-$unique | dd of=/dev/vg/$lv bs=4k seek=$(($2 * 256)) conv=sync,fsync oflag=direct status=none"; }
# leg_has LEG MIB TEXT
leg_has() {
    dd if="$LAB_DIR/node$(($1 + 1))/vdc.img" bs=4k skip=$(($(place "$lv" "image_$1") / 4096 + $2 * 256)) count=1 status=none | grep -aq "$3-$unique"
}
# crashes MIB...: node1 loses its power while writes have reached its own leg, and wait for the other one.
crashes() {
    on node1 "kill -STOP \$(cat /run/vg-keeper.pid); dmsetup message vg-${lv}_rimage_1 0 fail_path /dev/mapper/vg-${lv}_rimage_1-path"
    for at in "$@"; do
        on node1 "echo torn-$unique | dd of=/dev/vg/$lv bs=4k seek=$((at * 256)) conv=sync oflag=direct >/dev/null 2>&1 &"
        is_torn() { on node1 'sync /dev/vdc' && leg_has 0 "$at" torn; }
        wait_for 20 is_torn
    done
    "$LAB" kill node1
    wait_for 60 is_fenced node1
    ! have_equal_bytes "$lv" >/dev/null || fail 'the crash has left equal legs'
}
is_fenced() { ask cluster-stat --json | jq -e --arg host "$1" '.members[] | select(.name == $host) | .state == "fenced"'; }
returns() {
    boots "$1"
    wait_for 120 all_joined
    for host in node1 node2; do await $host 30 'aoe-discover && aoe-stat | grep -q up'; done
}
activates() { await "$1" 60 "vg-tool lvchange -aey vg/$lv"; }
# heals HOST: both legs become current, and are equal then. The volume is removed.
heals() {
    wait_for 60 has_legs true true
    have_equal_bytes "$lv" || fail 'both legs are current, and differ'
    on "$1" "vg-tool lvremove -qq -y vg/$lv"
}
# rebuilds HOST: whether the kernel was told to copy everything.
rebuilds() { on "$1" "dmsetup table vg-$lv-real" | grep -q rebuild; }
slow() { on "$1" 'echo 1 | tee /proc/sys/dev/raid/speed_limit_min >/proc/sys/dev/raid/speed_limit_max'; }

clean() {
    echo 'a volume that has not crashed keeps both legs, also when it has grown meanwhile'
    a_volume clean
    writes node1 3 first
    on node1 'vg-tool lvchange -an vg/clean'
    activates node2
    equal 'the legs' "$(legs)" 'true true'
    on node2 'dmsetup status vg-clean-real' | grep -q 'AA .* idle' || fail 'it is resynced'
    # With this write the kernel stores the value that it uses.
    writes node2 3 second
    for leg in 0 1; do
        equal "md's daemon_sleep" "$(od -An -tu4 -N 4 -j $(($(place clean meta_$leg) + 4152)) "$LAB_DIR/node$((leg + 1))/vdc.img" | xargs)" 30
    done
    on node2 'vg-tool lvchange -an vg/clean && vg-tool lvextend -L +4M vg/clean'
    activates node1
    writes node1 19 grown
    is_idle node1
    heals node1
}

reads() {
    echo 'each host reads from its own leg, but a resync keeps its source'
    a_volume reads
    marks() { on "$1" 'dmsetup table vg-reads-real' | grep -o 'write_mostly .' || :; }
    # requests HOST LEG: how many of 128 reads, four at a time, reach the leg.
    requests() {
        on "$1" "stat=/sys/block/dm-\$(dmsetup info -c --noheadings -o minor vg-reads_rimage_$2)/stat"'; cat $stat
            for at in 0 1000 2000 3000; do dd if=/dev/vg/reads of=/dev/null bs=4k skip=$at count=32 iflag=direct status=none & done
            wait; cat $stat' | awk 'NR == 2 { print $1 - before } { before = $1 }'
    }
    equal 'reads of its own leg on node1' "$(requests node1 0)" 128
    wait_for 60 has_legs true true
    on node1 'vg-tool lvchange -an vg/reads'
    activates node2
    equal 'reads of its own leg on node2' "$(requests node2 1)" 128
    on node2 'vg-tool lvextend -L +4M vg/reads'
    equal 'marks for a resync from leg 0' "$(marks node2)" ''
    is_idle node2
    on node2 'vg-tool lvchange --refresh vg/reads'
    equal 'marks after it' "$(marks node2)" 'write_mostly 0'
    heals node2
}

both() {
    echo 'after a crash the regions that were being written are resynced'
    a_volume both
    crashes 5 11
    returns node1
    activates node1
    wait_for 60 has_legs true true
    ! rebuilds node1 || fail 'everything was copied'
    heals node1
}

# The second table of a growth interrupts the resync by the bitmap, so this one may copy everything: see vg-tool(8).
grown() {
    echo 'also if the volume grows before its next start'
    a_volume grown
    crashes 5 11
    returns node1
    on node1 'vg-tool lvextend -L +4M vg/grown'
    activates node1
    writes node1 19 grown
    heals node1
    leg_has 1 5 torn
}

source_dies() {
    echo 'until then only their source counts, and the volume waits for it'
    a_volume source
    crashes 1 5 9 13
    returns node1
    on node2 'modprobe dm-raid'
    slow node2
    activates node2
    equal 'the legs' "$(legs)" 'true false'
    "$LAB" kill node1
    on node2 "(echo waited | dd of=/dev/vg/$lv bs=4k conv=sync oflag=direct && touch /run/written) >/dev/null 2>&1 &"
    waits_at_gate node2 vg/source_rimage_0
    on node2 'echo 200000 >/proc/sys/dev/raid/speed_limit_max'
    # vg-keeper gives a disk of a lost host up at once, if it may.
    await node2 30 'cluster-stat --json | jq -e "any(.members[]; .state == \"lost\")"'
    equal 'the legs without their source' "$(legs)" 'true false'
    on node2 '! test -e /run/written'
    returns node1
    await node2 60 'test -e /run/written'
    heals node2
}

failover() {
    echo 'a failover with one leg remembers these regions, also through a second crash'
    a_volume failover
    # The kernel forgets the regions of a volume that was busy, and so has cleared a bit since its last superblock.
    on node1 "while dd if=/dev/zero of=/dev/vg/$lv bs=4k count=512 oflag=direct; do :; done >/dev/null 2>&1 &"
    wait_for 30 has_cleared
    crashes 5
    activates node2
    # The kernel writes no superblock before the writes pause.
    on node2 "while yes second-$unique | dd of=/dev/vg/$lv bs=4k seek=2304 count=256 iflag=fullblock oflag=direct; do :; done >/dev/null 2>&1 &"
    is_written() { on node2 'sync /dev/vdc' && leg_has 1 9 second; }
    wait_for 20 is_written
    "$LAB" kill node2
    boots node2
    await node2 120 "vg-tool lvchange -aey vg/$lv"
    writes node2 13 later
    # The kernel clears a bit after three rounds over the bitmap, and at once when it is suspended.
    on node2 "vg-tool lvchange -an vg/$lv && vg-tool lvchange -aey vg/$lv"
    returns node1
    wait_for 60 has_legs true true
    ! rebuilds node2 || fail 'everything was copied'
    heals node2
}

killed() {
    echo 'a vg-tool that is killed between the load and the start of a table costs no write'
    a_volume killed
    "$LAB" cut node2 eth1
    writes node1 7 alone
    await node1 60 '! dmsetup ls | grep -q killed_rimage_1'
    give_volume_tests node1
    # The leg and its metadata have a gate and a path each, so the mirror is the fifth device.
    on node1 '. /run/volumes/lib.sh; vg-tool lvchange -an vg/killed; killed_at resume:5 lvchange -aey vg/killed'
    on node1 'dmsetup table --inactive vg-killed-real' | grep -q raid1 || fail 'it was killed at another step'
    activates node1
    "$LAB" join node2 eth1
    heals node1
    leg_has 1 7 alone
}

dropped() {
    echo 'without a majority, a volume stands still when the kernel has dropped a leg'
    a_volume dropped
    end "$witness"
    on node2 'kill -STOP $(cat /run/cluster-join.pid)'
    await node1 30 'cluster-stat --json | jq -e ".quorate | not"'
    # The lab's disks have no errors of the medium, which pass a gate. A gate that holds nothing for a moment does the same.
    on node1 'gate=vg-dropped_rimage_0; keeper=$(cat /run/vg-keeper.pid); kill -STOP $keeper
        dmsetup message $gate 0 fail_if_no_path; dmsetup message $gate 0 fail_path /dev/mapper/$gate-path'
    writes node1 3 first
    on node1 'gate=vg-dropped_rimage_0; dmsetup message $gate 0 queue_if_no_path
        dmsetup message $gate 0 reinstate_path /dev/mapper/$gate-path; kill -KILL $(cat /run/vg-keeper.pid)'
    waits_at_gate node1 vg/dropped_rimage_1
    on node1 "(echo waited | dd of=/dev/vg/$lv bs=4k conv=sync oflag=direct && touch /run/dropped) >/dev/null 2>&1 &"
    # vg-keeper tries to open a closed gate every three seconds.
    on node1 'sleep 7; ! test -e /run/dropped' || fail 'it writes without a leg, and that is not recorded'
    witness_starts
    on node2 'kill -CONT $(cat /run/cluster-join.pid)'
    await node1 60 'test -e /run/dropped'
    on node1 dmesg | grep -q 'goes on without vg/dropped_rimage_0' || fail 'the loss is not recorded'
    heals node1
    leg_has 0 3 first
}

throttled() {
    echo 'a resync is slowed down while the volume is written, and md gets its former limit back'
    limits=/proc/sys/dev/raid/speed_limit lv=throttled
    on node1 "echo 5000 >${limits}_max"
    a_raid $lv 128 --no-erase
    daemon node1 writer "sh -c 'until [ -e /run/enough ]; do dd if=/dev/zero of=/dev/vg/$lv bs=4k count=64 oflag=direct; done'"
    await node1 30 "[ \$(cat ${limits}_max) -lt 5000 ] && dmesg | grep 'resyncs are limited'"
    # As vg-keeper(8) says, this lets it loose.
    on node1 "echo 200000 >${limits}_min"
    await node1 60 "dmsetup status vg-$lv-real | grep 'AA .* idle'"
    await node1 30 "grep -x 5000 ${limits}_max"
    on node1 "touch /run/enough; echo 1000 >${limits}_min; echo 200000 >${limits}_max"
    await node1 30 '! kill -0 $(cat /run/writer.pid)'
    heals node1
}

turns() {
    echo 'two long resyncs run at a time, whoever loads a table, and the others follow without a pause'
    all='turn1 turn2 turn3 turn4'
    for lv in $all; do a_raid "$lv" 16 && wait_for 60 has_legs true true; done
    "$LAB" cut node2 eth1
    for lv in $all; do
        unique=$lv && writes node1 7 alone
        # Without its superblock, a leg needs a full resync.
        on node2 "dd if=/dev/zero of=/dev/vdc bs=4k count=2 seek=$(($(place "$lv" meta_1) / 4096)) oflag=direct conv=fsync status=none"
    done
    await node1 60 '! dmsetup ls | grep -q turn._rimage_1'
    slow node1
    "$LAB" join node2 eth1
    with_status() { on node1 'dmsetup status --target raid' | sed -n "s/^vg-\(turn.\)-real.* $1 .*/\1/p"; }
    has_resyncs() { [ "$(with_status Aa | wc -l)" = "$1" ]; }
    wait_for 60 has_resyncs 2
    for lv in $(with_status A-); do
        on node1 "set -e; vg-tool lvchange -an vg/$lv; vg-tool lvchange -aey vg/$lv; vg-tool lvchange --refresh vg/$lv
            vg-tool lvcreate -s -L 4M -n frozen vg/$lv /dev/vdc; vg-tool lvremove -y vg/frozen"
    done
    equal 'resyncs that run, and that wait' "$(with_status Aa | wc -l) $(with_status A- | wc -l)" '2 2'
    on node1 'dmesg -c >/dev/null; cd /proc/sys/dev/raid; echo 200000 >speed_limit_max; echo 1000 >speed_limit_min'
    for lv in $all; do wait_for 60 has_legs true true; done
    pause=$(on node1 dmesg | tr -d '[]' | awk '/recovery? done/ && !ended { ended = $1 } /recovery? of RAID/ && ended { print int($1 - ended); exit }')
    [ "$pause" -le 5 ] || fail "the next turn began after $pause s"
    for lv in $all; do heals node1; done
}

local_group() {
    echo 'a volume in a group that is not clustered is resynced too'
    on node1 'for disk in 0 1; do truncate -s 32M /var/disk$disk; losetup /dev/loop$((disk + 6)) /var/disk$disk; done
        vg-tool vgcreate -c n plain /dev/loop6 /dev/loop7 && vg-tool lvcreate -m 1 -n v -L 8M plain'
    await node1 60 'dmsetup status plain-v | grep -q "AA .* idle"'
    # The disks are copied while the bit of a write is set, as a crash leaves them. The write has missed one leg.
    on node1 'vg-tool lvchange -an plain/v && vg-tool lvchange -aey plain/v && dmsetup suspend plain-v_rimage_1
        echo torn | dd of=/dev/plain/v bs=4k seek=1280 conv=sync oflag=direct >/dev/null 2>&1 &'
    # The leg begins after 1 MiB for the label and 4 MiB for its metadata.
    has_write() { on node1 "dd if=/var/disk$1 bs=4k skip=$((1280 + 1280)) count=1 status=none" | grep -aq torn; }
    wait_for 20 has_write 0
    on node1 'for disk in 0 1; do cp /var/disk$disk /var/crash$disk; done; dmsetup resume plain-v_rimage_1'
    await node1 20 'vg-tool lvchange -an plain/v'
    on node1 'for disk in 0 1; do dd if=/var/crash$disk of=/dev/loop$((disk + 6)) bs=1M conv=fsync status=none; done'
    ! has_write 1 || fail 'the crash has left equal legs'
    on node1 'vg-tool lvchange -aey plain/v'
    await node1 60 'dmsetup status plain-v | grep -q "AA .* idle"'
    on node1 'vg-tool lvchange -an plain/v'
    has_write 1 || fail 'the legs differ'
    on node1 'vg-tool vgremove -qq -y plain && losetup -d /dev/loop6 /dev/loop7'
}

# a_split_volume NAME: 64 MiB. Leg 1 has 12 of them on a second disk of node2.
a_split_volume() {
    lv=$1
    on node1 'vg-tool pvs /dev/etherd/e1.0' >/dev/null 2>&1 || a_spare_disk node2
    on node1 "vg-tool lvcreate -qq -y -m 1 -n $lv -L 52M vg /dev/vdc /dev/etherd/e0.1 && vg-tool lvextend -qq -L 64M vg/$lv /dev/vdc /dev/etherd/e1.0"
    await node1 60 "dmsetup status vg-$lv-real | grep 'AA .* idle'"
    ask cluster-stat keys xen/mirrors/ | grep -q '"split":true' || fail 'the leg lies on one disk'
}
# is_rebuilt_under_writer COMMAND...: most regions are written behind the rebuild's position. The command runs when it has begun.
is_rebuilt_under_writer() {
    on node1 'echo 4000 | tee /proc/sys/dev/raid/speed_limit_min >/proc/sys/dev/raid/speed_limit_max; rm -f /run/enough'
    daemon node1 writer "sh -c 'until [ -e /run/enough ]; do for region in \$(seq 0 31); do
        echo \$region | dd of=/dev/vg/$lv bs=4k seek=\$((region * 512)) conv=sync oflag=direct status=none; done; done'"
    on node1 "vg-tool lvchange -y --rebuild /dev/etherd/e0.1 vg/$lv"
    await node1 60 "dmsetup status vg-$lv-real | grep 'Aa .* recover'"
    "$@"
    await node1 60 "dmsetup status vg-$lv-real | grep 'AA .* idle'"
    on node1 'touch /run/enough; cd /proc/sys/dev/raid; echo 200000 >speed_limit_max; echo 1000 >speed_limit_min'
    await node1 30 '! kill -0 $(cat /run/writer.pid)'
}
# moves FROM TO: as in a migration.
moves() { on "$2" "vg-tool lvchange --park vg/$lv" && on "$1" "vg-tool lvchange --park vg/$lv" && on "$2" "vg-tool lvchange -aey vg/$lv"; }
# written_sectors: by node1, to the disks of node2.
written_sectors() { on node2 'cat /sys/block/vdb/stat /sys/block/vdc/stat' | awk '{ sum += $7 } END { print sum }'; }

under_writer() {
    echo 'what is written during a rebuild does not stay dirty: the next loss of that leg copies little'
    a_split_volume split
    is_rebuilt_under_writer :
    wait_for 60 has_legs true true
    # The promise is three idle minutes.
    sleep 180
    before=$(written_sectors)
    "$LAB" cut node2 eth1
    cut=$(date +%s) unique=$cut
    writes node1 7 alone
    wait_for 60 has_legs true false
    [ $(($(date +%s) - cut)) -ge 15 ] || sleep $((cut + 15 - $(date +%s)))
    "$LAB" join node2 eth1
    wait_for 60 has_legs true true
    copied=$((($(written_sectors) - before) / 2048))
    echo "    $copied of 64 MiB were copied"
    [ "$copied" -le 6 ] || fail 'that is more than a tenth'
    legs_in_sync_are_equal vg/split
    on node1 'vg-tool lvremove -qq -y vg/split'
}

at_once() {
    echo 'nor does a move or a restart cost a resync, even before vg-keeper has had the table replaced'
    a_split_volume quick
    # From the start of the rebuild on, vg-keeper finds a vg-tool that only fails.
    for how in moves restarts; do
        is_rebuilt_under_writer on node1 'mkdir -p /run/first; printf "#!/bin/sh\nexit 5\n" >/run/first/vg-tool; chmod +x /run/first/vg-tool'
        wait_for 60 has_legs true true
        rebuilds node1 || fail 'the table was replaced'
        begins_orderly
        if [ $how = moves ]; then moves node1 node2; else on node1 'vg-tool lvchange -an vg/quick'; fi
        on node1 'rm /run/first/vg-tool'
        if [ $how = moves ]; then moves node2 node1 && on node2 'vg-tool lvchange -an vg/quick'; else activates node1; fi
        was_orderly
    done
    legs_in_sync_are_equal vg/quick
    on node1 'vg-tool lvremove -qq -y vg/quick'
}

run_steps
