#!/bin/sh
# Volume groups of a cluster: two nodes see one disk and change its group under the cluster's
# locks. Here both run on this machine, with a daemon each.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
. "$top/tests/lib/cluster.sh"
requires python3 flock strace

conf 2
states_in_memory
join 1
join 2
quorate 1 2
export CLUSTER_CONF="$tmp/cluster.conf"
# on NODE COMMAND...: vg-tool as that node's.
on() {
    at=$1
    shift
    CLUSTER_SOCKET="$tmp/$at.sock" ours "$@"
}

new_disk a 64M
# shellcheck disable=SC2086 # options
on 1 pvcreate -q $small "$disk"
equal "vgcreate" "$(on 1 vgcreate v "$disk")" '  Clustered volume group "v" successfully created'
equal "attributes" "$(on 2 vgs --noheadings -o vg_attr v)" "  wz--nc"
on 1 lvcreate -q -an -l 1 -n one v 2>/dev/null
on 2 lvcreate -q -an -l 1 -n two v 2>/dev/null
equal "volumes" "$(on 1 lvs --noheadings -o lv_name v | tr -d ' ')" "one
two"

# lvs shows what the cluster has recorded of a guest's copies. Its default columns stay those of LVM2.
plain=$(on 1 lvs v)
python3 -c 'import json, sys
copy = dict(volume="v/two", id=sys.argv[1], array="1", current=False, since=60, fill=dict(percent=40))
print(json.dumps(dict(id=1, op="put", key="xen/copies/web", value=json.dumps(dict(generation=1, copies=[copy])))))' \
    "$(on 1 lvs --noheadings -o vg_uuid,lv_uuid v/two | tr -d ' -')" >"$tmp/put"
ctl 1 "$(cat "$tmp/put")" >"$tmp/out"
equal "default columns" "$(on 1 lvs v 2>"$tmp/err")" "$plain"
equal "warning" "$(cat "$tmp/err")" '  WARNING: v/two is a stale copy of domain web since 1970-01-01 00:01:00 UTC: 40% filled.'
equal "copies" "$(on 1 lvs --noheadings --separator , -o name,copy_state,copy_since,copy_filled v 2>&1)" '  one,,,
  two,old,1970-01-01 00:01:00 UTC,40'
ctl 1 '{"id":1,"op":"delete","key":"xen/copies/web"}' >"$tmp/out"

# LVM2 does not put its disks into a devices file, and the group is there all the same.
mkdir "$LVM_SYSTEM_DIR/devices"
echo VERSION=1.1.1 >"$LVM_SYSTEM_DIR/devices/system.devices"
equal "with a devices file" "$(on 1 vgs --config devices/use_devicesfile=1 --noheadings -o vg_name v | tr -d ' ')" v

# LVM2 leaves the group alone, so it does not activate the volumes on every host.
lvm2 lvs >"$tmp/out" 2>"$tmp/err" || :
grep -q 'Skipping clustered VG v' "$tmp/err" || fail "LVM2 says: $(cat "$tmp/out" "$tmp/err")"

# A copy that the cluster has recorded does not grow onto the disk of the other one.
new_disk other 32M
on 1 vgextend -q v "$disk"
on 1 lvcreate -q -an -l 1 -n twin v "$disk" 2>/dev/null
# shellcheck disable=SC2046 # two ids
python3 -c 'import json, sys
copies = [dict(volume="v/x", id=id, array="1", current=True, since=60) for id in sys.argv[1:]]
print(json.dumps(dict(id=1, op="put", key="xen/copies/web", value=json.dumps(dict(generation=1, copies=copies)))))' \
    $(on 1 lvs --noheadings -o vg_uuid,lv_uuid v/two v/twin | tr -d ' -') >"$tmp/put"
ctl 1 "$(cat "$tmp/put")" >"$tmp/out"
CLUSTER_SOCKET="$tmp/2.sock" denied 'is mirrored with v/twin' lvextend -l +15 v/two
on 2 lvextend -q -t -l +15 v/one 2>/dev/null || fail "a volume that is no copy"
ctl 1 '{"id":1,"op":"delete","key":"xen/copies/web"}' >"$tmp/out"
on 1 lvremove -q v/twin
on 1 vgreduce -q v "$disk"
only "${disks% *}"
disk=${disks# }

# A change waits for a change by another node, and holds up nobody on its own host meanwhile.
mkfifo "$tmp/end"
start holder.log clvm-lock --socket "$tmp/2.sock" -m PR V_v -- sh -c "echo held; read line <'$tmp/end'"
holder=$pid
wait_for 10 grep -q held "$tmp/holder.log"
on 1 lvcreate -q -an -l 1 -n three v 2>/dev/null &
waiter=$!
waits() { ctl 1 '{"id":1,"op":"locks"}' | grep -q '"waiting":\[{"node":"'"$net"'.1","mode":"PW"'; }
wait_for 20 waits
flock -n "$tmp/lock/V_v" true || fail "it holds the host's lock while it waits for the cluster's"
equal "meanwhile" "$(on 1 lvs --noheadings -o lv_name v | wc -l)" 2
echo end >"$tmp/end"
wait "$holder" "$waiter" || fail "the change that waited"
equal "afterwards" "$(on 2 lvs --noheadings -o lv_name v | wc -l)" 3

# Changes from both at once. Each lvcreate writes the group twice, because it erases in between.
jobs=
for number in 1 2 3 4; do
    for node in 1 2; do
        on $node lvcreate -q -an -l 1 -n "from$node.$number" v 2>"$tmp/err$node.$number" &
        jobs="$jobs $!"
    done
done
for job in $jobs; do wait "$job" || fail "a change failed: $(cat "$tmp"/err?.?)"; done
equal "all changes" "$(on 1 vgs --noheadings -o lv_count,vg_seqno v | tr -s ' ')" " 11 28"

# A volume active on one node is not removed by the other.
resource=$(on 1 lvs --noheadings -o vg_uuid,lv_uuid v/one | tr -d ' -')
ctl 2 '{"id":1,"op":"lock","resource":"'"$resource"'","mode":"EX","wait_ms":0,"sticky":true,"note":"v/one"}' |
    grep -q granted || fail "no lock for $resource"
holders() { on "$1" lvs --noheadings --binary -o active_remotely,active_exclusively v/one v/two | xargs; }
is_remote() { [ "$(holders 1)" = '1 1 0 0' ]; }
wait_for 10 is_remote
equal 'on the node with the lock' "$(holders 2)" '0 1 0 0'
fails 5 env CLUSTER_SOCKET="$tmp/1.sock" vg-tool lvremove -y v/one
grep -q "Logical volume v/one is busy on another node: $net.2 holds it EX (v/one)" "$tmp/err" || fail "$(cat "$tmp/err")"
# Nor does anything else happen to it that the other node would not notice.
export CLUSTER_SOCKET="$tmp/1.sock"
elsewhere="Logical volume v/one is active on $net.2"
denied "$elsewhere" vgchange -cn v
denied "$elsewhere" lvremove -t -y v/one
denied "$elsewhere" lvrename v one other
denied "$elsewhere" vgrename v w
denied 'must be active for this host alone' lvextend -r -l +1 v/one
# Without device-mapper, the node that has it active cannot change its device either.
CLUSTER_SOCKET="$tmp/2.sock"
denied "$elsewhere" lvextend -l +1 v/one
denied "$elsewhere" lvextend -r -l +1 v/one
denied "$elsewhere" vgrename v w
# A shared volume could be activated elsewhere while its file system is resized.
ours lvcreate -q -an -l 1 -n shared v 2>/dev/null
shared=$(ours lvs --noheadings -o vg_uuid,lv_uuid v/shared | tr -d ' -')
ctl 2 '{"id":1,"op":"lock","resource":"'"$shared"'","mode":"CR","wait_ms":0,"sticky":true}' |
    grep -q granted || fail "no lock for $shared"
denied 'must be active for this host alone' lvextend -r -l +1 v/shared
ours lvremove -q -y v/shared
CLUSTER_SOCKET="$tmp/1.sock"
ours lvextend -q -l +1 v/three
for names in 'three other' 'other three'; do
    # shellcheck disable=SC2086 # arguments
    ours lvrename -q v $names
done
# The metadata is lost. A file that lacks an active volume is refused, even if it is not clustered.
ours vgcfgbackup -q -f "$tmp/backup" v
id=$(ours lvs --noheadings -o lv_uuid v/one | tr -d ' ')
sed "s/$id/aaaaaa-aaaa-aaaa-aaaa-aaaa-aaaa-aaaaaa/" "$tmp/backup" >"$tmp/lacking"
sed 's/, "CLUSTERED"//' "$tmp/lacking" >"$tmp/lacking-local"
dd if=/dev/zero of="$disk" bs=512 seek=8 count=1 status=none oflag=direct
for file in lacking lacking-local; do
    fails 5 ours vgcfgrestore --force -f "$tmp/$file" v
    grep -q "$elsewhere, and is not in the file" "$tmp/err" || fail "$file: $(cat "$tmp/err")"
done
ours vgcfgrestore -q --force -f "$tmp/backup" v
sed 's/one {/other {/' "$tmp/backup" >"$tmp/renamed"
denied "$elsewhere" vgcfgrestore -f "$tmp/renamed" v
sed 's/, "CLUSTERED"//' "$tmp/backup" >"$tmp/local"
denied 'was not clustered' vgcfgrestore -f "$tmp/local" v
# A restore that leaves the volume as it is need not wait for it. Afterwards the older backup must be named.
ours vgcfgrestore -q -f "$tmp/backup" v
cp "$tmp/backup" "$LVM_SYSTEM_DIR/backup/v"
denied 'another host has changed it' vgcfgrestore v
CLUSTER_SOCKET="$tmp/2.sock" denied "$elsewhere" vgchange -cn v
unset CLUSTER_SOCKET
on 2 lvremove -q -y v/one || fail "the node that has it active"
equal "its lock" "$(ctl 1 '{"id":1,"op":"locks"}' | grep -c "$resource" || :)" 0

# Out of the cluster and back, killed at each write. LVM2 cannot read the group while it is clustered.
(
    export CLUSTER_SOCKET="$tmp/1.sock"
    lvm_conf 'global { system_id_source = "uname" }'
    key=lvm/groups/$(field vgs -o vg_uuid v | tr -d -)
    loaded() { ctl 1 "{\"id\":1,\"op\":\"delete\",\"key\":\"$key\"}" >/dev/null; }
    save
    ours vgchange -q -cn v
    equal "LVM2 has it" "$(lvm2 vgs --noheadings -o vg_attr,vg_systemid v | xargs)" "wz--n- $(uname -n)"
    load
    readers=ours
    killed vgchange -cn v
    killed vgchange -cy v
    lvm_conf ''
)
equal "clustered again" "$(on 2 vgs --noheadings -o vg_attr,vg_systemid v | xargs)" "wz--nc"

# Without a quorum the group is shown, and nothing else.
down 2
# Until the other one is known to be lost there may be an election, which a command would wait for.
wait_for 20 sh -c "cluster-stat --socket '$tmp/1.sock' | grep -q '1 of 2 votes'"
equal "shown" "$(on 1 vgs --noheadings -o vg_attr v)" "  wz--nc"
fails 5 env CLUSTER_SOCKET="$tmp/1.sock" vg-tool lvcreate -an -l 1 -n four v
grep -q "Cannot access clustered VG v: cluster test: not quorate: 1 of 2 votes" "$tmp/err" || fail "$(cat "$tmp/err")"
fails 5 env CLUSTER_SOCKET="$tmp/1.sock" vg-tool pvcreate "$disk"
down 1
fails 5 env CLUSTER_SOCKET="$tmp/1.sock" vg-tool lvremove -y v
grep -q "Cannot access clustered VG v: .*/1.sock: is cluster-join running?" "$tmp/err" || fail "$(cat "$tmp/err")"
equal "still shown" "$(on 1 lvs --noheadings -o lv_name v | wc -l)" 10

# The way out: LVM2 takes the group over, for one host.
lvm2 vgchange -y --lock-type none --lockopt force --config global/use_lvmlockd=1 v >"$tmp/out" 2>&1 || fail "$(cat "$tmp/out")"
equal "LVM2 has it" "$(lvm2 lvs --noheadings -o lv_name v | wc -l)" 10
equal "not clustered" "$(on 1 vgs --noheadings -o vg_attr v)" "  wz--n-"
on 1 lvcreate -q -an -l 1 -n four v 2>/dev/null || fail "a group that is not clustered needs no cluster"

# vgcreate -c n, on a cluster's host: still under the cluster's lock, which is down.
new_disk b 32M
fails 5 vg-tool vgcreate -c n w "$disk"
CLUSTER_CONF="$tmp/absent" ours vgcreate -q w "$disk"
equal "without cluster.conf" "$(ours vgs --noheadings -o vg_attr w)" "  wz--n-"
