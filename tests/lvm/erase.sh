#!/bin/sh
# In a clustered group, or with --erase, a volume gets only zeros, and no other byte of a disk changes. A reserve cannot be
# taken away meanwhile.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/cluster.sh"
requires strace jq
conf 1
states_in_memory
join 1
quorate 1
export CLUSTER_CONF="$tmp/cluster.conf" CLUSTER_SOCKET="$tmp/1.sock"
new_disk a 13M
a=$disk
new_disk b 13M
b=$disk
# extents DISK: a letter for each extent: 0 for only zeros, x for none, ? for both.
extents() {
    dd if="$1" bs=1M skip=1 iflag=direct status=none | python3 -c 'import sys
while data := sys.stdin.buffer.read(1 << 20): print({0: "x", 1 << 20: "0"}.get(data.count(0), "?"), end="")'
}
volumes() { ours lvs --noheadings -o lv_name v | xargs; }
has_reserve() { volumes | grep -o 'erasing_[^ ]*'; }

for clustered in y n; do
    echo "clustered: $clustered"
    ours vgcreate -q -c $clustered -s 1m v "$a" "$b"
    for disk in "$a" "$b"; do yes | dd of="$disk" bs=1M seek=1 count=12 iflag=fullblock oflag=direct status=none; done
    if [ $clustered = y ]; then erase=-q keep=--no-erase; else erase=--erase keep=-q; fi
    ours lvcreate -qq -an -Zn -l 1 -n old v "$a:1" 2>/dev/null
    ours lvcreate -q -an $erase -l 2 -n new v "$a:0-2"
    ours lvextend -q $erase -l +1 v/old "$a:4"
    ours lvcreate -q --test -an $erase -l 2 -n tried v "$b" 2>/dev/null
    ours lvcreate -q -an $erase -m 1 -l 1 -n both v "$a:6-7" "$b:1-2" 2>/dev/null
    ours lvresize -q $erase -l 2 v/both "$a:9" "$b:4"
    equal 'the disks' "$(extents "$a") $(extents "$b")" '0x0x0x00x0xx x00x0xxxxxxx'
    ours lvcreate -q -an $keep -l 1 -n recovered v "$a:3" 2>/dev/null
    ours lvextend -q $keep -l +1 v/recovered "$a:5"
    ours lvremove -q v/recovered
    fails 3 ours lvextend --erase --no-erase -l +1 v/old
    equal 'the first disk after a recovery' "$(extents "$a")" 0x0x0x00x0xx
    fails 5 ours lvchange --erase-from 0 v/old

    slow() {
        start slow.log strace -f -o "$tmp/calls" -e trace=fallocate -e inject=fallocate:signal=STOP:when=1 \
            vg-tool lvcreate --driverloaded n -an $erase -l 1 ${1:+-n "$1"} v "$b:$2"
        wait_for 10 grep 'stopped by' "$tmp/calls"
        rm "$tmp/calls"
        reserve=v/$(has_reserve)
    }
    slow '' 6
    fails 5 ours lvremove -y "$reserve"
    ours lvcreate -q -an $erase -l 1 v "$b:6-7"
    pkill -CONT -P "$pid"
    wait "$pid"
    fails 5 ours lvchange --erase-from 0 "$reserve"
    slow killed 9
    pkill -KILL -P "$pid"
    wait "$pid" || :
    ours lvcreate -q -an $erase -l 1 -n next v "$b:9"
    equal 'the volumes' "$(volumes)" 'both lvol0 lvol1 new next old'
    equal 'the second disk' "$(extents "$b")" x00x0x00x0xx
    ! grep -rF fivenines.erasing "$LVM_SYSTEM_DIR/archive" || fail 'a restore would bring a reserve back'
    [ $clustered = y ] || lvm2 vgck v
    ours vgremove -qq -f v
done

echo 'no volume of a clustered group gets the last MiB of a disk'
counts() { ours pvs --noheadings -o pv_pe_count "$@" | xargs; }
ours vgcreate -q -c n -s 1m v "$a"
equal 'a local group' "$(counts "$a")" 12
ours vgchange -q -c y v
ours vgextend -q v "$b"
ours pvresize -q "$b"
equal 'after a take-over and vgextend' "$(counts "$a" "$b")" '11 11'
for disk in "$a" "$b"; do yes | dd of="$disk" bs=1M seek=1 count=12 iflag=fullblock oflag=direct status=none; done
ours lvcreate -q -an -l 100%FREE -n all v
equal 'the disks' "$(extents "$a") $(extents "$b")" '00000000000x 00000000000x'

echo 'a forgotten plus is asked about on a terminal, and the way back keeps the data'
for disk in "$a" "$b"; do yes | dd of="$disk" bs=1M seek=1 count=12 iflag=fullblock oflag=direct status=none; done
places=$(ours lvs -o seg_pe_ranges v/all)
echo n | fails 5 script -qec 'vg-tool lvresize --driverloaded n -l 13 v/all' /dev/null
grep -q 'NOT reduced' "$tmp/out" || fail "$(cat "$tmp/out")"
fails 0 ours lvresize -l 13 v/all </dev/null
# shellcheck disable=SC2046 # the words of a command
ours $(sed -n 's/.*The way back: vg-tool //p' "$tmp/err") 2>/dev/null
equal 'its extents' "$(ours lvs -o seg_pe_ranges v/all)" "$places"
equal 'the disks' "$(extents "$a") $(extents "$b")" 'xxxxxxxxxxxx xxxxxxxxxxxx'

echo 'repairs show no old data'
ours lvremove -q v/all
new_disk c 13M
c=$disk
new_disk d 13M
d=$disk
in_reach() { disks=$* && lvm_conf ""; }
soil() { yes | dd of="$1" bs=1M seek=1 count=12 iflag=fullblock oflag=direct status=none; }
field() { ours lvs --noheadings -o "$1" "v/$2" 2>/dev/null | tr -d ' '; }
# in_sync: the record of a guest whose halves are both in sync.
in_sync() {
    ctl 1 "$(jq -cn --arg h0 "$(field vg_uuid,lv_uuid h0)" --arg h1 "$(field vg_uuid,lv_uuid h1)" '
        def half(n; id): { volume: "v/h\(n)", id: (id | gsub("-"; "")), array: "1", current: true };
        { id: 1, op: "put", key: "xen/copies/web", value: ({ generation: 1, copies: [half(0; $h0), half(1; $h1)] } | tojson) }')" >"$tmp/out"
}
ours lvcreate -q -an -l 2 -n h0 v "$a:0-1"
ours lvcreate -q -an -l 2 -n h1 v "$b:1-2"
ours lvcreate -q -an -l 2 -n single v "$b:4" "$a:4"
in_sync
soil "$a" && soil "$c" && soil "$d"
in_reach "$a" "$c"
ours vgextend -q -y --replacemissing v "$c" 2>/dev/null
equal 'the disks after --replacemissing' "$(extents "$a") $(extents "$c")" 'xxxxxxxxxxxx xxxx0xxxxxxx'
fails 5 ours lvchange --test -aey v/h1
grep -q 'until vg-keeper has erased it' "$tmp/err" || fail "$(cat "$tmp/err")"
cluster-stat keys lvm/groups/ --json | jq -e '.value | fromjson | .erasing == 1' >/dev/null
ours vgchange -q --poll y v
equal 'the half on the new disk' "$(extents "$c")" x00x0xxxxxxx
ours lvchange -q --test -aey v/h1 2>/dev/null

in_sync
in_reach "$a" "$d"
ours vgextend -q v "$d" 2>/dev/null
ours lvconvert -q -y --repair v/h1 "$d:5-6" 2>/dev/null
equal 'the rebuilt half' "$(extents "$d") $(field lv_tags h1)" 'xxxxx00xxxxx '

echo 'a half that a host of 0.6.0 has resynced keeps its data'
soil "$d"
in_sync
ours lvchange -q --addtag vg-tool.unerased v/h1 2>/dev/null
fails 5 ours lvchange --erase-from 0 v/h1
ours vgchange -q --poll y v 2>/dev/null
equal 'the half in sync' "$(extents "$d") $(field lv_tags h1)" 'xxxxxxxxxxxx '
