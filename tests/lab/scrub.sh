#!/bin/sh
# A scrub says where the legs of a raid1 differ, and a repair from a chosen leg can be undone. vdd is an SSD.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
export TRANSPORT=nvme
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
advice
wrong_choice
past_the_size
bad_source
mended_meanwhile
stopped
discards
END

# Each step leaves the pattern on both legs. Leg 0 is on node1, and leg 1 on node2.
setup() {
    flawed_hosts --disk 2100G
    a_volume db node1 node2
    a_guest db db
}

# damage LEG SOURCE SECTOR COUNT: writes /dev/SOURCE to one leg, past the mirror.
damage() {
    on node1 "dd if=/dev/$2 of=/dev/mapper/vg-db_rimage_$1-path bs=$(($4 * 512)) count=1 seek=$(($3 * 512)) \
        iflag=fullblock oflag=direct,seek_bytes conv=fsync status=none"
}
writes_pattern() { on node1 'zcat /var/pattern.gz | dd of=/dev/vg/db bs=1M iflag=fullblock oflag=direct conv=fsync status=none'; }
prints() { grep -qF -- "$1" "$tmp/out" || fail "not printed: $1: $(cat "$tmp/out")"; }
kept_in() { sed -n 's/.*The former bytes are in //p' "$tmp/out" | grep .; }
# types FILE WORDS: types on node1 what the file has after these words, and agrees to its question.
types() {
    printed=$(sed -n "s/.*$2: //p" "$1" | grep .) || fail "no advice '$2' in: $(cat "$1")"
    echo y | fails 0 on node1 "$printed"
}

advice() {
    damage 1 urandom 8190 4
    damage 1 zero 20000 1
    former=$({ bytes_on node2 db | dd bs=512 skip=8190 count=4 iflag=fullblock status=none && head -c 512 /dev/zero; } | cksum)
    fails 1 on node1 'xen-domctl scrub db'
    prints 'db: scrubbed: 3 KiB differ'
    prints 'vg/db: offset 4193280, length 2048: no leg is blank'
    prints 'vg/db: offset 10240000, length 512: blank on vg/db_rimage_1 (node2)'
    example fivenines-trouble.7 look >"$tmp/out"
    prints ' 640001.'
    finds scrub-differs
    on node3 "$(findings | jq -r 'select(.cause == "scrub-differs") | .command')" >"$tmp/advice"
    fails 5 on node3 'vg-tool lvchange -y --repair-from db_rimage_0 vg/db'
    says 'is active on node1'
    on node1 'dmsetup message vg-db-real 0 @stats_create 0+24576 32768 domu-backup 5e1f'
    types "$tmp/advice" '(node1) is right, type on node1'
    prints ' 2560 bytes are overwritten'
    equal 'the former bytes' "$(on node1 "cat $(kept_in)/former" | cksum)" "$former"
    equal 'their mode' "$(on node1 "stat -c %a $(kept_in)/former")" 600
    equal "a backup's counters" "$(on node1 'dmsetup message vg-db-real 0 @stats_list domu-backup')" ''
    has_pattern db '' node1 node2
    are_on node1 db 'node1 node2' || fail 'a leg is stale'
    types "$tmp/advice" 'after the repair, type on node1'
    ! has_finding scrub-differs || fail 'the warning stays'
}

# The guest writes one of the two places between the repair and its undoing.
wrong_choice() {
    damage 0 urandom 100 200
    damage 0 urandom 9000 1
    wrong=$(bytes_on node1 db | cksum)
    example fivenines-trouble.7 repair-from >"$tmp/out"
    equal 'the overwritten leg' "$(bytes_on node2 db | cksum)" "$wrong"
    on node1 'dd if=/dev/zero of=/dev/vg/db bs=512 seek=9000 count=1 oflag=direct conv=fsync status=none && xen-domctl destroy db'
    example fivenines-trouble.7 undo-repair "1i cd $(kept_in)" >"$tmp/out"
    prints 'left out: 4608000 512'
    has_pattern db 4608000 node1 node2
    on node1 'xen-domctl create db'
    writes_pattern
}

# One leg has a former guest's data everywhere. The writer writes no sector twice, which would hide a lost write.
past_the_size() {
    damage 1 urandom 0 24576
    rest=$(bytes_on node2 db | tail -c 11M | cksum)
    fails 5 vg lvchange -y --repair-from db_rimage_0 --keep 1m vg/db
    says 'still differs from byte 1048576 on'
    equal 'what could not be kept' "$(bytes_on node2 db | tail -c 11M | cksum)" "$rest"
    start writer on node1 'set -e; n=0; touch /run/writes; while [ -e /run/writes ]; do n=$((n + 1))
        dd if=/dev/zero of=/dev/vg/db bs=512 seek=$((n % 3 * 8192 + 4096 + n / 3)) count=1 oflag=direct status=none
        done; sync /dev/vg/db; echo $n'
    writer=$pid
    await node1 10 'test -e /run/writes'
    types "$tmp/err" 'for good'
    on node1 'rm /run/writes'
    wait "$writer" || fail "the writer: $(cat "$tmp/writer")"
    equal 'the repaired leg' "$(bytes_on node2 db | cksum)" "$(bytes_on node1 db | cksum)"
    equal "the writer's bytes" "$(bytes_on node2 db | tr -cd '\0' | wc -c)" $(($(cat "$tmp/writer") * 512))
    writes_pattern
}

bad_source() {
    damage 0 zero 4000 1
    damage 1 zero 20000 1
    spoil node1 db 2048000
    fails 5 vg lvchange -y --repair-from db_rimage_0 vg/db
    says 'offset 0, length 4194304 is left out'
    has_pattern db '' node2
    rm "$(flaws node1)"/bad-*
    # Without vg-keeper the kernel goes on using the leg, so only the record says that it is stale.
    on node1 'kill -STOP $(cat /run/vg-keeper.pid)'
    vg lvchange -y --rebuild /dev/vdc vg/db
    fails 5 vg lvchange -y --repair-from db_rimage_0 vg/db
    on node1 'kill -CONT $(cat /run/vg-keeper.pid)'
    says 'is not in sync'
    has_legs db node1 node2
    has_pattern db '' node1 node2
}

scrubs_take() {
    vg lvchange --maxrecoveryrate "$1" vg/db
    await node1 30 'dmsetup status vg-db-real | grep " AA 24576/24576 idle"'
    has_legs db node1 node2
}
# md counts a bad sector as a difference, and mends it. Here a write mends what md has counted.
mended_meanwhile() {
    scrubs_take 1500
    damage 1 urandom 0 1
    start mender on node1 'until dmsetup status vg-db-real | grep -q " check [1-9]"; do :; done
        zcat /var/pattern.gz | dd of=/dev/mapper/vg-db_rimage_1-path bs=512 count=1 iflag=fullblock oflag=direct status=none'
    fails 0 on node1 'xen-domctl scrub db'
    says 'is read once more'
    equal 'the result' "$(cat "$tmp/out")" 'db: scrubbed: 0 KiB differ'
    scrubs_take 0
}

# node3 has no leg, and scrubs the stopped guest from the other hosts' disks.
stopped() {
    damage 1 zero 100 1
    damage 1 zero 20000 1
    on node1 'xen-domctl enroll db && xen-domctl destroy db'
    spoil node2 db $((5 << 20))
    fails 1 on node3 'xen-domctl scrub db'
    prints 'vg/db: offset 51200, length 512: blank on vg/db_rimage_1 (node2)'
    prints 'vg/db: offset 10240000, length 512: blank on vg/db_rimage_1 (node2)'
    prints 'vg/db_rimage_1 had bad sectors in 4 KiB, which are written again'
    has_pattern db '51200 10240000' node2
    is_flawless

    echo 'as after a crash, one bitmap says that the first region may differ'
    bits=$((($(segments node2 db_rmeta_1 | cut -d ' ' -f 1) + 4096) / 512))
    on node2 "set -e; dd if=/dev/vdc of=/run/bits skip=$bits count=1 iflag=direct status=none
        printf '\\001' | dd of=/run/bits bs=1 seek=256 conv=notrunc status=none
        dd if=/run/bits of=/dev/vdc seek=$bits oflag=direct conv=fsync status=none"
    fails 1 on node3 'xen-domctl scrub --json db'
    equal 'the places' "$(jq -c '[.volumes[].places[].offset]' "$tmp/out")" '[10240000]'

    echo 'a scrub that stands still keeps no guest from starting'
    start scrub on node3 'xen-domctl scrub db & echo $! >/run/scrub.pid
        until pidof vg-tool >/dev/null && cluster-stat locks | grep -q S_node2; do :; done; kill -STOP $!; touch /run/scrub.stands; wait $!'
    scrub=$pid
    await node3 20 'test -e /run/scrub.stands'
    on node1 'timeout 60 xen-domctl create db'
    on node3 'kill -CONT $(cat /run/scrub.pid)'
    ! wait "$scrub" || fail 'the scrub has gone on beside the guest'
    grep 'db: not scrubbed: it has started' "$tmp/scrub"
    writes_pattern
    has_legs db node1 node2
    wait_for 30 on node1 'xen-domctl scrub db'
    on node1 'xen-domctl unenroll db'
}

discard_limit() { on node1 "cat /sys/block/dm-\$(dmsetup info -c --noheadings -o minor more-$1-real)/queue/discard_max_bytes"; }
# The volume's data begin at megabyte 5 of each disk.
discards() {
    for number in 1 2; do on node$number "echo 1 $number eth1 /dev/vdd >>/etc/cluster/exports; kill -HUP \$(cat /run/target.pid)"; done
    for pair in 1:2 2:1 3:1 3:2; do await "node${pair%:*}" 30 "aoe-stat e1.${pair#*:}"; done
    on node1 'set -e; vg-tool vgcreate -y more /dev/vdd /dev/etherd/e1.2
        vg-tool lvcreate -qq --erase -m 1 -L 12M -n trim more /dev/vdd /dev/etherd/e1.2; vg-tool lvchange -an more/trim
        sed "s,vg/db,more/trim,; s,db,trim," /etc/xen/db.cfg >/etc/xen/trim.cfg; xen-domctl create trim'
    on node2 'echo old | dd of=/dev/vdd bs=512 seek=12288 conv=sync,fsync oflag=direct status=none'
    [ "$(discard_limit trim)" != 0 ] || fail 'equal SSDs get no discards'
    fails 1 on node1 'xen-domctl scrub --json trim'
    equal 'the result' "$(jq -c '[.different, (.volumes[] | .maybe_discarded, (.places[] | .offset, .length, .blank))]' "$tmp/out")" \
        '[512,0,1048576,512,[0]]'
    finds scrub-differs
    vg lvchange -y --repair-from trim_rimage_0 more/trim
    legs_in_sync_are_equal more/trim
    on node1 'xen-domctl scrub trim && xen-domctl destroy trim'

    echo 'a loop device also zeroes what is too short for the SSD, so their mirror passes no discard'
    on node1 'modprobe loop; truncate -s 24M /run/unlike; $(which losetup) /dev/loop7 /run/unlike'
    also_exports node1 2 1 /dev/loop7
    for host in node2 node3; do await $host 30 'aoe-stat e2.1'; done
    on node1 'set -e; vg-tool vgextend more /dev/loop7; vg-tool lvcreate -qq --erase -m 1 -L 12M -n mixed more /dev/loop7 /dev/etherd/e1.2
        zcat /var/pattern.gz | dd of=/dev/more/mixed bs=1M iflag=fullblock oflag=direct conv=fsync status=none'
    for how in --refresh '--maxrecoveryrate 50m'; do
        vg lvchange "$how" more/mixed
        equal "its limit after $how" "$(discard_limit mixed)" 0
    done
    on node1 'blkdiscard -o 4096 -l 2097152 /dev/more/mixed || :'
    for leg in 0 1; do
        equal "leg $leg" "$(on node1 "dd if=/dev/mapper/more-mixed_rimage_$leg-path bs=1M iflag=direct status=none | cksum")" "$(cksum <"$tmp/pattern")"
    done
    vg lvremove -qq -y more/mixed
}

run_steps
