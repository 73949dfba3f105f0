#!/bin/sh
# Every type of volume waits for its own disk: through an outage, while other disks answer at its address, and when a
# blank disk has got its id. The targets run on this machine, so the test sees the bytes of their disks.
# shellcheck disable=SC2016 # commands for the host
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
# Only AoE's targets can run on this machine, and change their disks at the same address.
transport=aoe
requires jq
hosts_up 1 --no-xen --disk 32M --disk 32M
cleanup '[ "$status" = 0 ] || on node1 "cat /proc/\$(cat /run/vg-keeper.pid)/task/*/stack; tail -n 30 /run/*.log; dmesg | tail -n 30; dmsetup table; cluster-stat"'
give_programs node1
on node1 'modprobe aoe aoe_deadsecs=8 aoe_iflist=eth1'
a_cluster node1
daemon node1 vg-keeper vg-keeper

# serves [DISK DISK]: these files are e1.1 and e1.2 from now on, or none for "-". The targets remember nothing.
targets=
serves() {
    for target in $targets; do end "$target"; done
    slot=0 targets=
    for image; do
        slot=$((slot + 1))
        [ "$image" != - ] || continue
        start "target$slot.log" "$LAB" net "$lab_bin/aoe-vblade" 1 $slot storage "$tmp/$image"
        targets="$targets $pid"
    done
}
are_up() { await node1 30 'aoe-discover; [ "$(cat /sys/block/etherd*/state | grep -cx up)" = 2 ]'; }
# is_closed DEVICE: vg-keeper has taken its table away.
is_closed() { await node1 30 "dmsetup table vg-$1 | grep -q ' error'"; }
sums() { (cd "$tmp" && cksum "$@"); }
# begins TEXT VOLUME...: a write to each, in the background. Its exit status goes to /run/VOLUME.TEXT.
begins() {
    text=$1
    shift
    on node1 "for lv in $*; do (echo $text-\$lv | dd of=/dev/vg/\$lv bs=256k seek=${at:-1} conv=sync,fsync oflag=direct
        echo \$? >/run/\$lv.$text) >/dev/null 2>&1 & done"
}
# all_wait TEXT: none of these writes has ended.
all_wait() { equal 'writes that have ended' "$(on node1 "cd /run; grep . *.$1 /dev/null 2>/dev/null || :")" ''; }
# has TEXT VOLUME...: reads that text there.
has() {
    text=$1
    shift
    equal "what $* have" "$(on node1 "for lv in $*; do
        dd if=/dev/vg/\$lv bs=256k skip=${at:-1} count=1 iflag=direct status=none | head -n 1; done" | xargs)" \
        "$(for lv; do echo "$text-$lv"; done | xargs)"
}
# end_well TEXT VOLUME...
end_well() {
    text=$1
    shift
    await node1 60 "for lv in $*; do test -s /run/\$lv.$text || exit; done"
    equal 'writes that have failed' "$(on node1 "cd /run; grep -vx 0 *.$text /dev/null || :")" ''
    has "$text" "$@"
}
notes() { on node1 'cluster-stat --json' | jq -r '.notes[]? | select(.kind == "wrong-disk") | "\(.what) # \(.command)"'; }
notes_say() { notes | grep -q -- "$1"; }
is_well() { on node1 cluster-stat | grep '^well *yes'; }
id_of() { on node1 "vg-tool pvs --noheadings -o pv_uuid $1" | xargs; }
legs() { on node1 'vg-tool lvs -a --noheadings -o lv_name,copy_state vg 2>/dev/null' | awk '/image/ { print $2 }' | xargs; }
are_current() { legs | grep -x "current\( current\)*"; }

truncate -s 160M "$tmp/a" "$tmp/b" "$tmp/new"
more_images="$tmp/a $tmp/b $tmp/new"
a=/dev/etherd/e1.1 b=/dev/etherd/e1.2
# The second disk is found first now, and last after the outage. So the two exchange their device numbers.
serves - b
await node1 30 'aoe-discover; aoe-stat e1.2 | grep -w up'
serves a b
are_up
numbers=$(on node1 'cat /sys/block/etherd!e1.2/dev')
on node1 "set -e; vg-tool vgcreate -c n vg $a $b; lvm lvcreate -an -Zn -i 2 -n striped -L 8M vg; vg-tool vgchange -cy vg
    for lv in linear unnoted bare origin; do vg-tool lvcreate -n \$lv -L 4M vg $a; done
    vg-tool lvcreate -s -n snap -L 4M vg/origin $a
    vg-tool lvcreate -T -L 4M --poolmetadatasize 4M vg/pool $a
    for lv in thin other; do vg-tool lvcreate -T -V 16M -n \$lv vg/pool; done
    vg-tool lvcreate -m 1 -n raid -L 4M vg $a $b
    vg-tool lvcreate --type mirror -m 1 --alloc anywhere -n mirror -L 4M vg $a $b
    vg-tool lvchange -aey vg/striped
    vg-tool lvchange --gate vg/linear vg/unnoted vg/striped vg/origin vg/snap vg/thin vg/other"
id_a=$(id_of $a) id_b=$(id_of $b)
wait_for 60 are_current
all='linear unnoted striped origin snap thin other raid mirror'

echo 'the disks come back the other way round, and get no byte'
serves
before=$(sums a b)
# shellcheck disable=SC2086 # a list of names
begins held $all
for device in linear-path unnoted-path striped-path bare pool_tmeta-path; do is_closed $device; done
await node1 30 '[ -z "$(aoe-stat)" ]'
# The keeper's own reads wait below the pool and the snapshot, and do not keep it from ending.
for signal in TERM KILL; do
    await node1 30 'ls -l /proc/$(cat /run/vg-keeper.pid)/fd | grep -q /dev/dm-'
    on node1 "kill -$signal \$(cat /run/vg-keeper.pid)"
    await node1 10 'flock -n /run/vg-keeper.lock true && ! test -e /proc/$(cat /run/vg-keeper.pid)'
    daemon node1 vg-keeper vg-keeper
done
# Earlier versions have saved their tables without such notes.
on node1 'for lv in unnoted striped; do rm /run/lvm/mapped/$(dmsetup info -c --noheadings -o uuid vg-$lv-path); done'
serves b
await node1 30 "aoe-discover; grep -x $numbers /sys/block/etherd!e1.1/dev"
serves b a
wait_for 60 notes_say "at e1.1 for vg/bare .* on node1: expected PV $id_a, found PV $id_b; .* # .*vg-tool pvs"
wait_for 60 notes_say "at e1.2 for vg/.* expected PV $id_b, found PV $id_a"
wait_for 60 notes_say "at e1.1 for vg/striped and others .* found PV $id_b; .* # .*lvchange --refresh vg/striped"
! is_well || fail 'all is well'
on node1 'timeout 60 vg-tool lvs vg' >/dev/null
fails 1 on node1 'dd if=/dev/zero of=/dev/vg/bare bs=4k count=1 oflag=direct'
all_wait held
equal 'the disks' "$(sums a b)" "$before"

echo 'with the right disks all goes on, as if nothing had happened'
serves a b
# shellcheck disable=SC2086 # a list of names
end_well held $all
equal 'the writes on the first disk' "$(grep -aoE 'held-(linear|unnoted|origin|snap|thin|other)' "$tmp/a" | sort -u | wc -l)" 6
on node1 'dmsetup status vg-pool-tpool | grep " rw " && dd if=/dev/zero of=/dev/vg/bare bs=4k count=1 oflag=direct'
wait_for 30 is_well
wait_for 60 are_current

echo 'a write waits in a full pool until that has room'
on node1 '(dd if=/dev/zero of=/dev/vg/thin bs=1M seek=8 count=5 oflag=direct; echo $? >/run/thin.full) >/dev/null 2>&1 &'
await node1 30 'dmsetup status vg-pool-tpool | grep -q "out_of_data_space.*queue_if_no_space"'
equal 'the time limit' "$(on node1 'cat /sys/module/dm_thin_pool/parameters/no_space_timeout')" 0
all_wait full
on node1 "vg-tool lvextend -L +8M vg/pool $a"
await node1 30 'grep -x 0 /run/thin.full'

echo 'a disk that is exchanged before the driver notices is closed'
on node1 'vg-tool lvchange -an vg/raid vg/mirror; sync /dev/vg/thin'
before=$(sums new)
serves new b
wait_for 30 notes_say "at e1.1 .* expected PV $id_a, found no PV"
at=2 begins late linear thin other
# The pool itself does not tell its status now.
await node1 30 'dmsetup status vg-linear | grep -q " F " && dmsetup status vg-pool_tdata vg-pool_tmeta | grep -q " F "'
all_wait late
equal 'the new disk' "$(sums new)" "$before"

echo 'a pool is given up when none of its volumes waits any more, and starts again with its disk'
on node1 'dmsetup message vg-thin 0 fail_if_no_path'
fails 5 on node1 'vg-tool lvchange -an vg/thin'
all_wait late
on node1 'dmsetup message vg-other 0 fail_if_no_path'
await node1 30 'grep -x 1 /run/thin.late && grep -x 1 /run/other.late && rm /run/thin.late /run/other.late'
serves a b
at=2 end_well late linear
await node1 30 'vg-tool lvchange -an vg/thin && vg-tool lvchange -aey vg/thin'
has held thin other
on node1 'vg-tool lvremove -y vg/pool vg/origin vg/unnoted vg/striped vg/bare'
equal 'devices that are left' "$(on node1 'dmsetup ls' | awk '{ print $1 }' | sort | xargs)" 'vg-linear vg-linear-path'

echo "a host's own target refuses another disk, until a person allows it"
on node1 'vg-tool pvcreate /dev/vdb; echo "2 1 eth1 /dev/vdb" >/run/exports'
own=$(id_of /dev/vdb)+unused
target() { daemon node1 target aoe-vblade --config /run/exports --control /run/aoe-vblade/0.sock --state /var/lib/aoe-vblade; }
target
await node1 30 'test -s /var/lib/aoe-vblade/e2.1.pv && echo "2 1 eth1 /dev/vdc" >/run/exports'
stop node1 target KILL
target
wait_for 30 notes_say "node1 does not export e2.1: expected PV $own, but /dev/vdc has no PV; .* cluster-setup replace --write node1:$own "
on node1 "echo '--replaces $own 2 1 eth1 /dev/vdc' >/run/exports"' && kill -HUP $(cat /run/target.pid)'

echo 'a blank disk gets the id of a dead one: legs are resynced, and a gate goes on holding'
on node1 "set -e; vg-tool lvchange -aey vg/raid vg/mirror; vg-tool lvcreate -an -m 1 -n unused -L 4M vg $a $b
    vg-tool lvcreate -m 1 -n raid_off -L 4M vg $a $b
    vg-tool lvcreate --type mirror -m 1 --alloc anywhere -n mirror_off -L 4M vg $a $b"
mirrors='raid mirror raid_off mirror_off'
# shellcheck disable=SC2086 # a list of names
begins kept $mirrors && end_well kept $mirrors
wait_for 60 are_current
on node1 'vg-tool lvchange -an vg/raid_off vg/mirror_off'
end "$(echo "$targets" | cut -d ' ' -f 2)"
is_closed linear-path
begins lost linear
yes garbage | head -c 160M >"$tmp/new"
serves new b
are_up
on node1 "vg-tool pvcreate --uuid $id_a --norestorefile $a && vg-tool vgcfgrestore vg"
wait_for 30 notes_say "at e1.1 for vg/linear.* expected PV $id_a, found PV $id_a+[0-9a-zA-Z]\{8\};"
fails 5 on node1 'vg-tool lvchange --refresh vg/linear'
grep -q 'is active on a former disk' "$tmp/err" || fail "$(cat "$tmp/err")"
on node1 'vg-tool lvchange -aey vg/raid_off vg/mirror_off vg/unused'
# shellcheck disable=SC2086 # a list of names
has kept $mirrors
wait_for 120 are_current
on node1 'for image in /dev/mapper/vg-*image_[01]; do dd if=$image bs=4M iflag=direct status=none | md5sum; done' >"$tmp/sums"
equal 'pairs of equal legs' "$(wc -l <"$tmp/sums") $(awk 'NR % 2 == 0 && $1 != last; { last = $1 }' "$tmp/sums")" '10 '
equal 'what the new disk has' "$(grep -aoE '(kept|lost)-[a-z_]*' "$tmp/new" | sort | xargs)" 'kept-mirror kept-mirror_off kept-raid kept-raid_off'
all_wait lost
await node1 30 'grep -q "e2.1: served now" /run/target.log'
