#!/bin/sh
# No command harms a volume of an enrolled domain without a question. If it is removed or renamed nevertheless, that shows at
# once, and not at the domain's next start.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/cluster.sh"
requires jq
new_disk a 8M
conf 1
states_in_memory
join 1
quorate 1
export CLUSTER_CONF="$tmp/cluster.conf" CLUSTER_SOCKET="$tmp/1.sock"
ours vgcreate -q -s 128k --metadatasize 124k --dataalignment 128k v "$disk"
for volume in data other; do ours lvcreate -q -an -l 1 -n $volume v 2>/dev/null; done
# enroll IS-PROTECTED
enroll() {
    ctl 1 "$(jq -cn --argjson protect "$1" '{ id: 1, op: "put", key: "xen/domain/web",
        value: ({ file: "", memory: 64, state: "up", volumes: ["v/data"], $protect } | tojson) }')" >"$tmp/out"
}
enroll false
gone() { { cluster-stat --check --json || :; } | grep -c 'v/data is gone, which the next start needs for web' || :; }

ours lvremove -q -y v/other
equal 'after the removal of another volume' "$(gone)" 0
echo y | fails 0 ours lvrename v data old
grep -q 'The enrolled domain web still has v/data' "$tmp/err" || fail "$(cat "$tmp/err")"
equal 'after a rename' "$(gone)" 1
ours lvrename -q v old data
equal 'when it is back' "$(gone)" 0

echo 'the volume of a stopped domain counts as in use'
ours vgcfgbackup -q -f "$tmp/smaller" v
ours lvextend -q -l 2 v/data
ours vgcfgbackup -q -f "$tmp/unmoved" v
ours pvmove -q --alloc anywhere "$disk:0-1" "$disk:8-9"
ours lvcreate -q -an -l 1 -n other v 2>/dev/null
first=$disk
new_disk spare 8M
ours vgextend -q --metadatasize 124k --dataalignment 128k v "$disk"
before=$(ours lvs -o +devices v)
# asks ANSWERS COMMAND...
asks() {
    answers=$1
    shift
    printf '%b' "$answers" | fails 5 ours "$@"
    grep -q 'v/data, a disk of the enrolled domain web' "$tmp/err" || fail "$*: $(cat "$tmp/err")"
    equal "the volumes after $*" "$(ours lvs -o +devices v)" "$before"
}
asks '' lvremove v
asks 'n\n' lvremove v/data
asks '' lvresize -l 1 v/data
asks '' lvreduce -l -1 v/data
asks '' lvrename v data old
asks '' vgrename v w
asks '' vgsplit v w "$first"
asks '' vgcfgrestore --force -f "$tmp/smaller" v
asks '' vgcfgrestore -f "$tmp/unmoved" v
asks 'y\nn\n' vgremove v
asks '' pvremove -ff "$first"
ours vgreduce -q v "$disk"
disk=$first
ours lvremove -q v/other </dev/null
ours lvextend -q -l 4 v/data </dev/null
ours lvreduce -q -f -l 3 v/data </dev/null
ours lvresize -q -y -l 2 v/data </dev/null

echo 'the volume of a protected domain stays whole'
enroll true
for command in 'lvremove -f v/data' 'lvreduce -f -l 1 v/data' "vgcfgrestore -y -f $tmp/smaller v" 'vgremove -f v' \
    'lvrename -y v data old' 'vgrename -y v w' 'lvchange -aey --accept-stale why v/data' "pvremove -ff -y $disk"; do
    # shellcheck disable=SC2086 # words
    fails 5 ours $command
    grep -q 'xen-domctl set web --reset protect' "$tmp/err" || fail "$command: $(cat "$tmp/err")"
done
equal 'its size' "$(ours lvs --noheadings --units k -o lv_size v/data | xargs)" 256.00k
enroll false
ours lvremove -q -y v/data 2>/dev/null
equal 'after its removal' "$(gone)" 1

echo 'each command that takes a copy away says first what the domain loses'
a=$disk
new_disk b 8M
ours vgextend -q --metadatasize 124k --dataalignment 128k v "$disk"
ours lvcreate -q -an -l 1 -n here v "$a" 2>/dev/null
ours lvcreate -q -an -l 1 -n there v "$disk" 2>/dev/null
put() { ctl 1 "$(jq -c --arg key "$1" '{ id: 1, op: "put", key: $key, value: tojson }')" >"$tmp/out"; }
echo '{ "file": "", "memory": 64, "state": "up" }' | put xen/domain/web
ctl 1 '{"id":1,"op":"lock","resource":"D_web","mode":"EX","sticky":true}' >"$tmp/out"
# halves IS-HERE-IN-SYNC: the record says that the second disk is another host's.
halves() {
    ours lvs --reportformat json -o lv_name,vg_uuid,lv_uuid v | jq --arg own "$net.1" --argjson here "$1" '{ generation: 1, copies:
        [.report[0].lv[] | (.lv_name == "here") as $is_here | { volume: "v/\(.lv_name)", id: (.vg_uuid + .lv_uuid | gsub("-"; "")),
        array: "1", current: ($here or ($is_here | not)), home: (if $is_here then $own else "shelf" end) }] }' | put xen/copies/web
}
foresees() {
    sentence=$1
    shift
    ours "$@" --test >"$tmp/out" 2>&1 </dev/null || :
    grep -qF "After this change, $sentence" "$tmp/out" || fail "$*: $(cat "$tmp/out")"
}
halves true
alone="if $net.1 fails, no copy of v/here is left for web"
foresees "$alone" lvremove -y v/there
foresees "$alone" pvremove -ff "$disk"
foresees "$alone" pvcreate -ff "$disk"
foresees "$alone" pvmove --alloc anywhere "$disk" "$a"
halves false
foresees 'no copy of v/there is left for web' pvremove -ff "$disk"
disks=$a
lvm_conf
foresees 'no copy of v/there is left for web' vgreduce --removemissing --force v
