#!/bin/sh
# The commands of regroup.sh and properties.sh in a clustered group: what they refuse, and the cluster's record after a kill.
# Slow.
# shellcheck disable=SC2086 # lists of options
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
. "$top/tests/lib/cluster.sh"
requires python3 jq strace

new_disk a 33M
a=$disk
new_disk b 33M
b=$disk
new_disk c 33M
c=$disk
conf 2
states_in_memory
join 1
join 2
quorate 1 2
export CLUSTER_CONF="$tmp/cluster.conf" CLUSTER_SOCKET="$tmp/1.sock"
ours vgcreate -q $small v "$a" "$b" "$c"
ours lvcreate -q -an -l 1 -n stays v "$a" 2>/dev/null
ours lvcreate -q -an -l 1 -n goes v "$c" 2>/dev/null
id=$(field lvs -o vg_uuid,lv_uuid v/goes | tr -d ' -')

denied 'uses all its metadata areas' vgchange --vgmetadatacopies 1 v
denied 'cannot have a system ID' vgchange -y --systemid one v
denied 'switched off' lvchange -ay v/goes
denied 'is clustered' pvck --repair -y -f "$LVM_SYSTEM_DIR/backup/v" "$a"

ctl 1 "$(jq -cn --arg id "$id" '{id: 1, op: "put", key: "xen/copies/web",
    value: {generation: 1, copies: [{volume: "v/goes", id: $id, array: "1", current: true, since: 60}]} | tojson}')" >"$tmp/out"
for line in "vgsplit v w $c" 'vgchange -u v' "pvchange -u $c" "vgimportclone $a $b $c"; do denied 'forget which copies' $line; done
ctl 1 '{"id":1,"op":"delete","key":"xen/copies/web"}' >"$tmp/out"
ours lvcreate -q -an -l 1 -m 1 -n both v "$b" "$c" 2>/dev/null
denied 'forget which copies' vgsplit v w "$b" "$c"
fails 5 ours pvremove -ff "$c" </dev/null
equal 'what would be lost' "$(grep -o 'v/.* loses .* with' "$tmp/err" | xargs)" 'v/both loses one of its legs with v/goes loses its data with'
fails 0 ours pvmove --test -n both "$b" "$a"
grep -q 'fails, no copy of v/both will be left' "$tmp/err" || fail "$(cat "$tmp/err")"
ours lvremove -q v/both

# The other node goes on after each kill. The disks are set back then, so the cluster must forget their numbers.
readers=ours
loaded() {
    for group in $(field vgs -o vg_uuid | tr -d -); do ctl 1 '{"id":1,"op":"delete","key":"lvm/groups/'"$group"'"}' >"$tmp/out"; done
}
settle() { CLUSTER_SOCKET="$tmp/2.sock" vg-tool vgimport -a && CLUSTER_SOCKET="$tmp/2.sock" vg-tool vgchange --addtag next; }
killed vgsplit v w "$c"
equal 'the new group' "$(field vgs -o vg_attr w)" wz--nc
killed vgmerge v w
killed vgexport v
ours vgimport -q v

ctl 2 '{"id":1,"op":"lock","resource":"'"$id"'","mode":"EX","wait_ms":0,"sticky":true}' | grep -q granted || fail 'no lock'
for line in "vgsplit v w $c" 'vgchange -u v' "pvchange -u $a" 'vgexport v' 'lvchange -pr v/goes'; do
    denied "v/goes is active on $net.2" $line
done
ours vgsplit -q v w "$a" "$b"
denied "v/goes is active on $net.2" vgmerge w v
ours vgchange -q -cn w 2>/dev/null
denied 'only one of them is clustered' vgmerge v w
cp "$tmp/c.img" "$tmp/copy.img"
attach "$tmp/copy.img"
denied "Nothing shows that $c is the copy" vgimportclone "$c"
