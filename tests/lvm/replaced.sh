#!/bin/sh
# A disk that was given the id of another one has none of its data: the copies on it are old until their resync.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/cluster.sh"
requires jq

conf 1
states_in_memory
join 1
quorate 1
export CLUSTER_CONF="$tmp/cluster.conf" CLUSTER_SOCKET="$tmp/1.sock"

for name in a b c d; do
    new_disk $name 32M
    eval "$name=\$disk"
done
# shellcheck disable=SC2154 # set above
first=$a kept=$b second=$c third=$d
# in_reach DISK...: the others are gone.
in_reach() { disks=$* && lvm_conf ""; }
field() { ours "$1" --noheadings -o "$2" "$3" 2>/dev/null | xargs; }
states() { ours lvs -a --noheadings -o lv_name,copy_state v 2>/dev/null | tr -d '][' | awk 'NF == 2 { print $1 "=" $2 }' | xargs; }
# takes_id DISK: it gets the id of the first disk.
takes_id() { in_reach "$kept" "$1" && ours pvcreate -q -y --norestorefile --uuid "$id" "$1" 2>/dev/null; }
says() { grep -q -- "$1" "$tmp/err" || fail "no '$1' in: $(cat "$tmp/err")"; }
# halves STATE STATE: the record of a guest with a half on each disk.
halves() {
    ctl 1 "$(jq -cn --argjson current "[$1,$2]" --arg h0 "$(field lvs vg_uuid,lv_uuid v/h0)" --arg h1 "$(field lvs vg_uuid,lv_uuid v/h1)" '
        def half(n; id): { volume: "v/h\(n)", id: (id | gsub("[- ]"; "")), array: "1", current: $current[n] };
        { id: 1, op: "put", key: "xen/copies/web", value: ({ generation: 1, copies: [half(0; $h0), half(1; $h1)] } | tojson) }')" >"$tmp/out"
}

in_reach "$first" "$kept"
ours vgcreate -q -s 1M v "$first" "$kept"
ours lvcreate -q -an -m 1 -l 2 -n raid v "$first" "$kept" 2>/dev/null
ours lvcreate -q -an -l 2 -n h0 v "$first" 2>/dev/null
ours lvcreate -q -an -l 2 -n h1 v "$kept" 2>/dev/null
id=$(field pvs pv_uuid "$first")
halves true false

echo 'writes that were given up and overwritten are reported until a person has heard of it'
is_told() { cluster-stat --check --json | grep 'gave up for v/raid are lost for good' >/dev/null; }
ours lvchange -q --addtag vg-tool.overwritten v/raid
is_told || fail 'no finding'
ours lvchange -q --deltag vg-tool.overwritten v/raid
! is_told || fail 'the finding stays'

echo 'with its id alone, a disk counts as missing'
takes_id "$second"
equal 'the group' "$(field vgs vg_attr v)" wz-pnc
fails 5 ours lvcreate -an -l 1 -n more v "$second"
ours vgchange -q --addtag other v 2>"$tmp/err"
says "$second has the id of PV $id, but not its data"
ours vgcfgbackup -q v 2>/dev/null

echo 'the last current copy is not given up without a word'
before=$(states)
fails 5 ours vgcfgrestore v
says 'xen-domctl create --accept-stale REASON web'
equal 'the copies' "$(states) $(field vgs vg_attr v)" "$before wz-pnc"

echo 'legs and halves on the new disk are old'
halves true true
ours vgcfgrestore -q v 2>/dev/null
equal 'the copies' "$(states)" 'h0=old h1=current raid_rimage_0=old raid_rimage_1=current'
equal 'the group' "$(field vgs vg_attr v)" wz--nc
equal 'the stamp' "vg-tool.stamp.$(tail -c +3633 "$tmp/c.img" | head -c 8)" "$(field pvs pv_tags "$second")"

echo 'the former disk does not count when it comes back, also after an older file was restored'
halves true true
ours vgcfgrestore -q -f "$(grep -L stamp "$LVM_SYSTEM_DIR"/archive/v_* | tail -n 1)" v 2>/dev/null
equal 'the copies' "$(states)" 'h0=current h1=current raid_rimage_0=old raid_rimage_1=current'
in_reach "$first" "$kept"
equal 'the group' "$(field vgs vg_attr v)" wz-pnc

echo 'the same holds for a disk that LVM2 has labelled, and that returns by vgextend'
in_reach "$kept" "$third"
lvm2 pvcreate -qq --norestorefile --uuid "$id" "$third" 2>/dev/null
new_disk spare 8M
ours vgextend -q --partial v "$disk" 2>/dev/null
equal 'the group' "$(field vgs vg_attr v)" wz-pnc
ours vgextend -q --restoremissing v "$third" 2>/dev/null
equal 'the copies' "$(states)" 'h0=old h1=current raid_rimage_0=old raid_rimage_1=current'
ours vgreduce -q v "$disk"

echo 'a disk that has only lost its label keeps its copies, if a person says so'
halves true false
dd if=/dev/zero of="$third" bs=4k count=1 oflag=direct status=none
takes_id "$third"
ours vgcfgrestore -q --has-data "$third" v 2>/dev/null
equal 'the copies' "$(states)" 'h0=current h1=old raid_rimage_0=old raid_rimage_1=current'

echo 'without a cluster the kernel copies from the first leg, so that is the one with the data'
for disk in "$first" "$kept" "$second"; do dd if=/dev/zero of="$disk" bs=1M count=32 oflag=direct status=none; done
in_reach "$first" "$kept"
ours vgcreate -q -c n -s 1M plain "$first" "$kept"
for type in raid1 mirror; do
    ours lvcreate -q -an --type $type -m 1 --alloc anywhere -l 2 -n $type plain "$first" "$kept" 2>/dev/null
done
first_legs() { ours lvs -a --noheadings -o lv_name,devices plain | tr -d '][' | sed -n 's/^ *[a-z1]*_.image_0 *\(.*\)(.*/\1/p' | xargs; }
equal 'the first legs' "$(first_legs)" "$first $first"
id=$(field pvs pv_uuid "$first")
takes_id "$second"
ours vgcfgrestore -q plain 2>/dev/null
equal 'the first legs' "$(first_legs)" "$kept $kept"
lvm2 vgck plain
