#!/bin/sh
# The last backup tells which leg of a raid1 has rotted, and a restore in place reaches both legs. No Xen.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/restic.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
scrubbed
backed_up
missed_write
in_place
END

# Leg 0 is on node1, which runs the guest and so reads that leg. Each step leaves equal legs, and a backup of them.
setup() {
    three_hosts
    a_backup_server node1
    mkdir "$tmp/backups/restic"
    tar -C "$tmp/backups/restic" -xf "$top/tests/golden/domu/restic-0.3.0.tar.gz"
    on node1 'set -e; mkdir -p /etc/default /etc/xen
        printf "%s\n" RESTIC_REPOSITORY=sftp:backup:restic RESTIC_PASSWORD=secret >/etc/default/domu-backup
        printf "%s\n" "name=\"db\"" "kernel=\"/etc/hosts\"" memory=64 "disk=[\"phy:vg/db,xvda,w\"]" >/etc/xen/db.cfg
        vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.2; vg-tool lvcreate -y --erase -m 1 -n db -L 48M vg /dev/vdc /dev/etherd/e0.2
        yes data | dd of=/dev/vg/db bs=1M count=48 iflag=fullblock oflag=direct status=none; vg-tool lvchange -an vg/db'
    starts
    backs_up
}
starts() { on node1 'xen-domctl create db' && wait_for 100 are_on node2 db 'node1 node2'; }
backs_up() { fails 0 on node1 'domu-backup --restic db'; }
stored() { RESTIC_PASSWORD=secret restic --no-cache --no-lock -q -r "$tmp/backups/restic" dump --tag name=db latest "$1"; }
backup_sum() { stored /volume0 | tar -xO | cksum; }
# leg_sum LEG: it follows 1 MiB of LVM's metadata and one extent with md's.
leg_sum() { on node$(($1 + 1)) 'sync /dev/vdc' && dd if="$LAB_DIR/node$(($1 + 1))/vdc.img" bs=1M skip=5 count=48 status=none | cksum; }
all_agree() { equal 'the legs' "$(leg_sum 0), $(leg_sum 1)" "$(backup_sum), $(backup_sum)"; }
# put DEVICE SOURCE MIB: the second 4 KiB there.
put() { on node1 "dd if=$2 of=$1 bs=4k count=1 seek=$(($3 * 256 + 1)) iflag=fullblock oflag=direct conv=fsync status=none"; }
# damage LEG SOURCE MIB
damage() { put "/dev/mapper/vg-db_rimage_$1-path" "$2" "$3"; }
# types FILE WORDS: types each command that the file has after these words.
types() {
    sed -n "s/.*$2: //p" "$1" | grep . >"$tmp/typed" || fail "no advice in: $(cat "$1")"
    while read -r line; do echo y | on node1 "$line"; done <"$tmp/typed"
}
next_sample() { echo $((($(stored /contents | sed -n 2p | jq .chain.turn) + 1) % 30)); }
is_suspect() { on node1 'domu-restore --list --json db' | tail -n 1 | jq .suspect; }

scrubbed() {
    damage 0 /dev/urandom 1 && damage 1 /dev/urandom 2 && damage 0 /dev/zero 3 && damage 1 /dev/zero 20
    echo 'and one leg loses a write of the guest, and so agrees with the backup'
    on node1 'dd if=/dev/vg/db of=/run/former bs=4k count=1 skip=10241 iflag=direct status=none'
    put /dev/vg/db /dev/urandom 40 && damage 1 /run/former 40
    fails 1 on node1 'xen-domctl scrub db'
    cat "$tmp/out"
    equal 'the MiB with a verdict, and their wrong legs' \
        "$(sed -n 's/.*offset \([0-9]*\),.*and not with vg.db_rimage_\(.\).*/\1 \2/p' "$tmp/out" | awk '{ print int($1 / 1048576) ":" $2 }' | xargs)" \
        '1:0 2:1 3:0 20:1'
    types "$tmp/out" 'to follow the last backup, type on node1'
    equal 'leg 1' "$(leg_sum 1)" "$(backup_sum)"
    [ "$(leg_sum 0)" != "$(backup_sum)" ] || fail "the guest's write is undone"
    put /dev/vg/db /run/former 40
    all_agree
    backs_up
}

backed_up() {
    right=$(backup_sum)
    damage 0 /dev/urandom "$(next_sample)" && damage 0 /dev/zero 47
    rotten=$(leg_sum 0)
    for _ in first next; do
        backs_up
        equal 'the backup, its mark, and the leg' "$(backup_sum) $(is_suspect) $(leg_sum 0)" "$right true $rotten"
        # The map now has writes beside both places, which leave the same bytes.
        on node1 'for at in 0 16 32; do dd if=/dev/vg/db of=/dev/vg/db bs=4k count=1 skip=$((at << 8)) seek=$((at << 8)) \
            iflag=direct oflag=direct status=none; done'
    done
    cat "$tmp/err"
    types "$tmp/err" 'type while db runs'
    all_agree
    backs_up
    equal 'the backup after the repair' "$(backup_sum) $(is_suspect)" "$right false"
}

# Both legs get it, past the counters. At a second place one of them rots too.
missed_write() {
    on node1 'head -c 4096 /dev/urandom >/run/new'
    for at in "$(next_sample)" 45; do for leg in 0 1; do damage $leg /run/new "$at"; done; done
    damage 1 /dev/urandom 45
    written=$(leg_sum 0)
    fails 1 on node1 'xen-domctl scrub db'
    ! grep 'last backup' "$tmp/out" || fail 'the scrub takes sides'
    backs_up
    ! grep repair-from "$tmp/err" || fail 'the backup takes sides'
    equal 'the backup' "$(backup_sum)" "$written"
    damage 1 /run/new 45
    all_agree
}

in_place() {
    put /dev/vg/db /dev/urandom 7 && damage 1 /dev/zero 9
    on node1 'xen-domctl destroy db'
    written() { on node2 'cat /sys/block/vdc/stat' | awk '{ print int($7 / 2048) }'; }
    before=$(written)
    fails 0 on node1 'domu-restore --restic --in-place db db'
    grep '2 of 48 MiB differ' "$tmp/err"
    ! grep 'piece by piece' "$tmp/err" || fail "$(cat "$tmp/err")"
    [ $(($(written) - before)) -le 4 ] || fail 'equal pieces were written'
    all_agree
    starts
}

run_steps
