#!/bin/sh
# A volume that an enrolled domain names is removed or renamed. That shows at once, and not at the domain's next start.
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
ctl 1 "$(jq -cn '{ id: 1, op: "put", key: "xen/domain/web",
    value: ({ file: "", memory: 64, state: "up", volumes: ["v/data"] } | tojson) }')" >"$tmp/out"
gone() { { cluster-stat --check --json || :; } | grep -c 'v/data is gone, which the next start needs for web' || :; }

ours lvremove -q -y v/other
equal 'after the removal of another volume' "$(gone)" 0
fails 0 ours lvrename v data old
grep -q 'The enrolled domain web names v/data' "$tmp/err" || fail "$(cat "$tmp/err")"
equal 'after a rename' "$(gone)" 1
ours lvrename -q v old data
equal 'when it is back' "$(gone)" 0
ours lvremove -q -y v/data 2>/dev/null
equal 'after its removal' "$(gone)" 1
