#!/bin/sh
# Volumes that the host mirrors, of the types raid1 and mirror: they are LVM2's, survive either host, heal by themselves,
# and are never activated from a leg that has missed writes.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
# The switch saves most of a minute at each power cut, and the mirrors see no difference.
fencing=switch
hosts_up 2 --no-xen --disk 128M --disk 128M --disk 128M
cleanup '[ "$status" = 0 ] || for host in node1 node2; do on $host "dmesg | tail -n 50; dmsetup status"; done'
a_kept_cluster
all='raid disk core'
paths='vg/raid vg/disk vg/core'

# three PROGRAM GROUP: one volume of each kind.
three() {
    on node1 "$1 lvcreate -y -m 1 -n raid -L 8M $2 && $1 lvcreate -y --type mirror -m 1 --alloc anywhere -n disk -L 8M $2 &&
        $1 lvcreate -y --type mirror --mirrorlog core -m 1 -n core -L 8M $2"
}

legs() { on "$1" 'vg-tool lvs -a --noheadings -o lv_name,copy_state vg' | awk '/image/ { print $2 }' | xargs; }
has_legs() { [ "$(legs "$1")" = "$2 $2 $2" ]; }
is_whole() { wait_for 120 has_legs "$1" 'current current'; }
# writes HOST TEXT [MiB]: to each volume, there.
writes() {
    on "$1" "for lv in $all; do
        echo $2 | timeout 90 dd of=/dev/vg/\$lv bs=1M seek=${3:-0} conv=sync,fsync oflag=direct status=none || exit; done"
}
# reads HOST TEXT [MiB]
reads() {
    equal "what $1 reads" "$2 $2 $2" "$(on "$1" "for lv in $all; do
        dd if=/dev/vg/\$lv bs=1M skip=${3:-0} count=1 iflag=direct status=none | head -n 1; done" | xargs)"
}
legs_are_equal() {
    on "$1" 'for image in /dev/mapper/vg-*image_[01]; do dd if=$image bs=4M iflag=direct status=none | md5sum; done' >"$tmp/sums"
    equal 'pairs of equal legs' '6 ' "$(wc -l <"$tmp/sums") $(awk 'NR % 2 == 0 && $1 != last; { last = $1 }' "$tmp/sums")"
}
returns() {
    boots "$1"
    wait_for 120 all_joined
    await "$1" 30 'aoe-discover && aoe-stat | grep -q up'
}

echo "in a local group they are what Debian's lvm2 makes"
report() { on node1 "$1 lvs -a --noheadings -o lv_name,lv_attr,lv_size,segtype,mirror_log,copy_percent plain"; }
is_synced() { [ "$(report lvm | grep -c 100.00)" = 3 ]; }
tables() { on node1 'dmsetup table' | sed 's/25[0-9]:[0-9]*/DEV/g; s/linear .*/linear/' | sort; }
on node1 'vg-tool vgcreate -c n plain /dev/vdb /dev/vdd'
three vg-tool plain
wait_for 60 is_synced
equal 'the report' "$(report vg-tool)" "$(report lvm)"
ours=$(tables)
on node1 'lvm vgck plain && lvm vgchange -an plain && lvm vgchange -ay --monitor n plain'
equal 'the tables' "$ours" "$(tables)"
on node1 'vg-tool vgremove -y plain && vg-tool pvremove /dev/vdb /dev/vdd'
equal 'devices that are left' "$(on node1 'dmsetup ls')" 'No devices found'

echo 'in a clustered group each host gets one leg, although the first disks are of one host'
await node1 30 'aoe-discover && aoe-stat e0.1'
on node1 'vg-tool vgcreate vg /dev/vdc /dev/vdb /dev/etherd/e0.1'
equal 'the disk of the second leg' /dev/etherd/e0.1 \
    "$(on node1 'vg-tool lvcreate -qq -an -m 1 -n x -L 8M vg >&2; vg-tool lvs --noheadings -o devices vg/x_rimage_1' | tr -d ' ' | cut -d '(' -f 1)"
on node1 'vg-tool lvremove -y vg/x && vg-tool vgreduce vg /dev/vdb'
three vg-tool vg
is_whole node1
await node2 30 'aoe-discover && aoe-stat e0.0'
fails 5 on node2 'vg-tool lvchange -aey vg/raid'
fails 5 on node1 'vg-tool lvchange -asy vg/raid'

echo 'they grow, and have snapshots, while they are open'
writes node1 first
on node1 'exec 3</dev/vg/raid 4</dev/vg/disk 5</dev/vg/core; for lv in raid disk core; do
    vg-tool lvextend -L +4M vg/$lv && vg-tool lvcreate -s -L 4M -n $lv-then vg/$lv || exit; done'
writes node1 grown 11
writes node1 second
equal 'the snapshots' 'first first first' "$(on node1 'head -qn 1 /dev/vg/*-then' | xargs)"
on node1 'vg-tool lvremove -y vg/raid-then vg/disk-then vg/core-then'
is_whole node1
legs_are_equal node1

echo 'a write waits in a parked volume, and lands after what another host has written meanwhile'
on node1 "vg-tool lvchange --park $paths"
on node1 'for lv in raid disk core; do
    (echo waited | dd of=/dev/vg/$lv bs=1M conv=sync oflag=direct && touch /run/$lv.done) >/dev/null 2>&1 & done'
on node2 "vg-tool lvchange --park $paths"
! on node2 'cat /sys/block/dm-*/queue/write_cache' | grep through || fail 'it takes no flushes'
on node2 "vg-tool lvchange -aey $paths"
reads node2 second
fails 5 on node1 'vg-tool lvchange --refresh vg/raid'
writes node2 between
is_whole node2
on node2 'vg-tool vgchange -an vg'
on node1 "! ls /run/*.done 2>/dev/null && vg-tool lvchange -aey $paths"
await node1 30 'ls /run/raid.done /run/disk.done /run/core.done'
reads node1 waited
is_whole node1

echo 'the other host loses its power, and returns'
# A command that has the group's lock may wait for one of these writes.
daemon node1 locker 'flock /run/lock/lvm/V_vg sleep 999'
await node1 30 '! flock -n /run/lock/lvm/V_vg true'
"$LAB" kill node2
writes node1 alone 3
on node1 'kill -TERM -$(cat /run/locker.pid)'
has_legs node1 'current old' || fail "$(legs node1)"
returns node2
is_whole node1
legs_are_equal node1

echo 'their own host loses its power'
writes node1 last 5
on node1 'vg-tool lvcreate -s -L 4M --addtag vg-tool.transient -n backup vg/raid /dev/vdc'
"$LAB" kill node1
await node2 60 "vg-tool lvchange -aey $paths"
reads node2 alone 3
reads node2 last 5
writes node2 newest 7
has_legs node2 'old current' || fail "$(legs node2)"

echo 'an old leg is not activated, unless a person says so; then the newer one is kept as a volume'
on node2 'vg-tool vgchange -an vg'
returns node1
"$LAB" kill node2
is_refused() { ! on node1 "vg-tool lvchange -aey $paths" 2>"$tmp/err" && [ "$(grep -c 'its newest copy is' "$tmp/err")" = 3 ]; }
wait_for 90 is_refused
on node1 "vg-tool lvchange -aey --accept-stale 'node2 is burnt' $paths"
writes node1 accepted 9
returns node2
is_whole node1
legs_are_equal node1
reads node1 accepted 9
on node1 'vg-tool lvs vg/backup | grep swi-I && vg-tool lvremove -y vg/backup'
! on node1 'dd if=/dev/vg/raid bs=1M skip=7 count=1 iflag=direct' | grep -q newest || fail 'the two legs were mixed'
equal 'the writes that were given up' 'newest newest newest' "$(on node1 "for lv in $all; do vg-tool lvchange -ay vg/\${lv}_given_up &&
    dd if=/dev/vg/\${lv}_given_up bs=1M skip=7 count=1 iflag=direct status=none | head -n 1; done" | xargs)"
on node1 'vg-tool lvremove -y @vg-tool.given-up'

echo 'a disk that is lost for good is replaced'
"$LAB" break node2 vdc
writes node1 broken 2
await node1 60 '! dmsetup ls | grep -q image_1'
fails 5 on node1 'vg-tool vgreduce --removemissing --force vg'
on node1 'vg-tool vgextend --partial vg /dev/vdd && for lv in raid disk core; do vg-tool lvconvert --repair vg/$lv || exit; done'
on node1 'vg-tool vgreduce --removemissing vg'
is_whole node1
legs_are_equal node1
reads node1 broken 2
legs_in_sync_are_equal
on node1 'vg-tool vgchange -an vg && vg-tool vgchange -cn vg && lvm vgck vg && lvm vgchange -ay --monitor n vg'
reads node1 broken 2
equal 'records that are left' '' "$(ask cluster-stat keys xen/mirrors/ --json)"
