#!/bin/sh
# A snapshot on a missing disk keeps its origin down only if giving it up would cost data. The refusal names the ways out,
# and they work.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
. "$top/tests/lib/cluster.sh"
requires jq

conf 1
states_in_memory
join 1
quorate 1
export CLUSTER_CONF="$tmp/cluster.conf" CLUSTER_SOCKET="$tmp/1.sock"
new_disk a 16M && a=$disk
new_disk b 16M && b=$disk
ours vgcreate -q -s 1M v "$a" "$b"
for name in web template db; do
    ours lvcreate -q -an -l 1 -n $name v "$a"
    ours lvcreate -q -an -l 1 -n $name-s v "$b"
done

# lvcreate -s needs device-mapper, so the snapshots are written into a backup. tie NUMBER ORIGIN KEY prints one.
tie() {
    echo "snapshot$1 { id = \"aaaaaa-aaaa-aaaa-aaaa-aaaa-aaaa-aaaaa$1\" status = [\"READ\", \"WRITE\"] flags = [] segment_count = 1"
    echo "segment1 { start_extent = 0 extent_count = 1 type = \"snapshot\" chunk_size = 8 origin = \"$2\" $3 = \"$2-s\" } }"
}
{ tie 0 web merging_store && tie 1 template cow_store && tie 2 db cow_store; } >"$tmp/ties"
sed "/logical_volumes {/r $tmp/ties" "$LVM_SYSTEM_DIR/backup/v" >"$tmp/with-snapshots"
ours vgcfgrestore -q -f "$tmp/with-snapshots" v
ctl 1 "$(jq -cn '{ id: 1, op: "put", key: "xen/domain/clone",
    value: ({ file: "", memory: 64, volumes: ["v/template-s"] } | tojson) }')" >"$tmp/out"
only "$a"
starts() { ours lvchange -q --test -aey "v/$1" 2>"$tmp/err" || fail "$1: $(cat "$tmp/err")"; }

echo 'a merging snapshot'
denied 'v/web may be half merged.*vg-tool lvremove v/web-s' lvchange --test -aey v/web
denied 'is not removed' lvremove v/web-s </dev/null
ours lvremove -q -y v/web-s 2>"$tmp/err"
grep -q 'v/web may keep a mixture' "$tmp/err" || fail "$(cat "$tmp/err")"
starts web

echo "a domain's disk"
denied 'a disk of the domain clone.*vg-tool lvchange -p r v/template' lvchange --test -aey v/template
ours lvchange -q -p r v/template 2>/dev/null
starts template

echo 'a new disk does not make a lost snapshot look valid'
new_disk c 16M
ours vgextend -q -y --replacemissing v "$disk" 2>/dev/null
equal 'the tags' "$(field lvs -o lv_tags v/db-s)" vg-tool.invalid,vg-tool.transient
