#!/bin/sh
# A host crashes with writes in its disk's cache. That costs a resync of what was written, and leaves equal legs. No Xen.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
two_steps
reinstalled
grown
blackout
large
busy large
idle large
own_host large
END
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
# shellcheck disable=SC2034 # for three_hosts
disk_size=6500M

setup() {
    flawed_hosts
}

# is_busy HOST LV REGION...: writers keep these regions of 2 MiB dirty. So md has no reason to flush a disk.
is_busy() {
    host=$1 volume=$2
    shift 2
    on "$host" "rm -f /run/enough /run/lap; for writer in 1 2 3; do setsid sh -c 'until [ -e /run/enough ]; do
        for region in $*; do dd if=/dev/urandom of=/dev/vg/$volume bs=4k seek=\$((region << 9)) count=8 oflag=direct; done
        : >/run/lap; done' >/dev/null 2>&1 & done; until [ -e /run/lap ]; do sleep 1; done"
}
rests() { on "$1" 'touch /run/enough; while pidof dd >/dev/null; do sleep 1; done'; }
# loses_write HOST LV MIB: that host writes there, and node2 crashes before its disk has made that durable.
loses_write() {
    word=$this_step-$(date +%s) start=$(segments node2 "$2" | awk 'NR == 1 { print $1 }')
    on "$1" "echo $word | dd of=/dev/vg/$2 bs=4k seek=$(($3 << 8)) conv=sync oflag=direct status=none"
    "$LAB" kill node2
    ! has_word "$3" || fail 'the write was flushed too early for this test'
}
has_word() { dd if="$LAB_DIR/node2/vdc.img" bs=4k skip=$((start / 4096 + ($1 << 8))) count=1 status=none | grep -aq "$word"; }
# heals LV MIB: node2 returns, and gets that write.
heals() {
    all_hosts_run
    has_legs "$1" node1 node2
    legs_in_sync_are_equal "vg/$1"
    has_word "$2" || fail 'the write is lost'
}
# is_clear REGION: in the bitmap on node1's disk.
is_clear() {
    byte=$(od -An -tu1 -N 1 -j $((bitmap + $1 / 8)) "$LAB_DIR/node1/vdc.img")
    [ $((byte >> $1 % 8 & 1)) = 0 ]
}
find_bitmap() { bitmap=$(($(segments node1 "$1_rmeta_0" | cut -d ' ' -f 1) + 4096 + 256)); }

# node1 has a battery, and no majority. Its md forgets the write before its power goes too.
two_steps() {
    a_volume data node1 node2
    find_bitmap data
    is_busy node1 data 0
    wait_for 30 is_clear 4
    loses_write node1 data 8
    "$LAB" kill node3
    wait_for 30 is_clear 4
    "$LAB" kill node1
    all_hosts_run
    await node1 30 'vg-tool lvchange -aey vg/data'
    heals data 8
    is_removed data
}

# The crash also costs node2 its system disk. The write is flushed afterwards.
reinstalled() {
    a_volume data node1 node2
    find_bitmap data
    is_busy node1 data 0
    wait_for 30 is_clear 4
    loses_write node1 data 8
    on node1 'sync /dev/vg/data'
    rests node1
    is_reinstalled node2
    heals data 8
    on node2 'cluster-stat keys xen/mirrors/' | grep -q '"log_is_old":true' || fail 'node2 has not assumed a lost cache'
    is_removed data
}

# md counts the new regions of a grown table as dirty without setting their bits, from the next multiple of 2048 regions on.
# It then sets none for a write there either.
grown() {
    resyncs_take 100
    for state in ey n; do
        on node1 "set -e; disks='/dev/vdc /dev/etherd/e0.2'; vg-tool lvcreate -qq --erase -m 1 -n data -L 12M vg \$disks
            vg-tool lvchange -a$state vg/data; vg-tool lvextend -qq -L 4200M vg/data \$disks; vg-tool lvchange -aey vg/data"
        find_bitmap data
        is_busy node1 data 2060
        ! is_clear 2060 || fail "after -a$state and a growth, a write has no bit"
        rests node1
        status=$(on node1 'dmsetup status vg-data-real')
        echo "$status" | grep -E ' [0-9]{1,6}/8601600 (repair|resync)' || fail "the resync skips new space: $status"
        vg lvremove -qq -y vg/data
    done
    echo 'the new space has old bytes on one disk'
    resyncs_take 200000
    vg lvcreate -qq --erase -m 1 -n data -L 12M vg /dev/vdc /dev/etherd/e0.2
    start=$(segments node2 data | awk 'NR == 1 { print $1 }')
    on node2 "echo old | dd of=/dev/vdc bs=1M seek=$(((start >> 20) + 20)) conv=sync,fsync oflag=direct status=none"
    vg lvextend -qq -L 28M vg/data /dev/vdc /dev/etherd/e0.2
    await node1 30 'dmsetup status vg-data-real | grep " 57344/57344 idle"'
    legs_in_sync_are_equal vg/data
    is_removed data
    resyncs_take 100
    echo 'a leg leaves before the resync of the new space has ended'
    vg lvcreate -qq --erase -m 1 -n data -L 12M vg /dev/vdc /dev/etherd/e0.2
    vg lvextend -qq -L 68M vg/data /dev/vdc /dev/etherd/e0.2
    touch "$(flaws node2)/dead"
    on node1 'echo alone | dd of=/dev/vg/data bs=1M seek=65 conv=sync,fsync oflag=direct status=none'
    has_legs data node1 old:node2
    resyncs_take 200000
    revive_disk node2
    has_legs data node1 node2
    is_removed data
}

# Three volumes crash with a GiB of dirty regions each, and a write that has reached only one leg.
blackout() {
    bitmaps=
    for lv in a b c; do
        vg lvcreate -qq --erase -m 1 -n $lv -L 1028M vg /dev/vdc /dev/etherd/e0.2
        has_legs $lv node1 node2
        find_bitmap $lv && bitmaps="$bitmaps $bitmap"
        on node1 "echo torn | dd of=/dev/mapper/vg-${lv}_rimage_1-path bs=4k conv=sync,fsync oflag=direct status=none"
    done
    for host in node3 node1 node2; do "$LAB" kill $host; done
    # The lab is too slow to keep so many regions dirty by writes.
    for at in $bitmaps; do
        head -c 64 /dev/zero | tr '\0' '\377' | dd of="$LAB_DIR/node1/vdc.img" bs=1 seek="$at" conv=notrunc status=none
    done
    all_hosts_run
    resyncs_take 100
    await node1 30 'vg-tool lvchange -aey vg/a vg/b vg/c'
    equal 'the resyncs that run' "$(on node1 'dmsetup status --target raid' | grep -c ' recover ')" 2
    on node1 'echo later | dd of=/dev/vg/c bs=4k seek=1 conv=sync,fsync oflag=direct status=none'
    resyncs_take 200000
    for lv in a b c; do has_legs $lv node1 node2; done
    ! on node1 'dmsetup table' | grep rebuild || fail 'the wait has cost a full resync'
    is_removed a b c
}

large() {
    vg lvcreate -qq --erase -m 1 -n large -L 2G vg /dev/vdc /dev/etherd/e0.2
    has_legs large node1 node2
    on node1 'vg-tool lvchange -an vg/large && vg-tool lvchange -aey vg/large'
    on node1 'dd if=/dev/urandom of=/dev/vg/large bs=1M count=64 iflag=fullblock oflag=direct status=none'
}
# crashes_beside HOST: that host writes in the first 64 MiB.
crashes_beside() {
    find_bitmap large
    # shellcheck disable=SC2046 # a list of numbers
    is_busy "$1" large $(seq 0 2 30)
    wait_for 90 is_clear 31
    loses_write "$1" large 62
}
has_copied_little() {
    copied=$(on node2 'cat /sys/block/vdc/stat' | awk '{ print int($7 / 2048) }')
    echo "    $copied of 2048 MiB were copied"
    [ "$copied" -lt 205 ] || fail 'that is more than a tenth'
}
other_host_crashes() {
    crashes_beside node1
    has_legs large node1 old:node2
    rests node1
    on node1 'dd if=/dev/urandom of=/dev/vg/large bs=1M count=60 iflag=fullblock oflag=direct status=none'
    heals large 62
}

busy() {
    other_host_crashes
    has_copied_little
}

idle() {
    "$LAB" kill node2
    has_legs large node1 old:node2
    all_hosts_run
    has_legs large node1 node2
    has_copied_little
}

own_host() {
    vg lvchange -an vg/large
    on node2 'vg-tool lvchange -aey vg/large'
    crashes_beside node2
    await node1 30 'vg-tool lvchange -aey vg/large'
    heals large 62
    has_copied_little
}

run_steps
