#!/bin/sh
# Commands on all volumes of a large group need time and memory in proportion to it. scripts/bench vg measures that.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
requires prlimit

count=30000
new_disk a 256M
ours vgcreate -q -s 4k --metadatasize 32m v "$disk"
sed 's/^creation_time = /&1000000000/; /^}$/,$d' "$LVM_SYSTEM_DIR/backup/v" >"$tmp/filled"
# The creation times of the file and of the first volume fit no number. Old versions of LVM2 wrote such times.
seq $count | awk 'BEGIN { print "logical_volumes {" } END { print "} }" } {
    printf "lv%d { id = \"%032d\" status = [\"READ\", \"WRITE\", \"VISIBLE\"] segment_count = 1\n", $1, $1
    if ($1 == 1) print "creation_time = 12345678901234567890"
    printf "segment1 { start_extent = 0 extent_count = 1 type = \"striped\" stripe_count = 1 stripes = [\"pv0\", %d] } }\n", $1
}' >>"$tmp/filled"
lvm_conf 'backup { archive = 0 backup = 0 }'

# Without optimisation each command takes a few seconds of processor time. With one search of the group for each volume, it
# would take longer than this limit.
bounded() { fails 0 prlimit --cpu=15 --as=200000000 vg-tool "$@" --driverloaded n; }
bounded vgcfgrestore -f "$tmp/filled" v
grep -q 'Invalid creation_time' "$tmp/err" || fail "$(cat "$tmp/err")"
bounded pvs --noheadings -o lv_name,lv_attr,lv_role,lv_count,chunk_size,devices -S 'segtype=linear'
equal rows "$(wc -l <"$tmp/out")" $count
bounded lvchange --addtag old -S 'name!=lv7'
bounded lvremove -y @old
equal 'what is left' "$(lvm2 lvs --noheadings -o name | xargs)" lv7
