#!/bin/sh
# pvmove of inactive volumes, checked on the disks' bytes. tests/lab/pvmove.sh moves active ones.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
. "$top/tests/lib/cluster.sh"
requires strace jq

new_disk a 8M && a=$disk
new_disk b 8M && b=$disk
new_disk c 8M && c=$disk
create() { ours lvcreate -q -an "$@" 2>"$tmp/err" || fail "lvcreate $*: $(cat "$tmp/err")"; }
# extents TOOL VOLUME: a line with the disk, the first and the last extent of each segment.
extents() { "$1" lvs -a --noheadings -o seg_pe_ranges "v/$2" 2>/dev/null | tr ':-' '  '; }
content() {
    extents "$@" | while read -r on first last; do
        dd if="$on" bs=128k skip=$((first + 1)) count=$((last - first + 1)) iflag=direct status=none
    done | cksum
}
contents() { for lv in $volumes; do content "$1" "$lv"; done | xargs; }
on() { extents ours "$1" | awk '{ print $1 }' | uniq | xargs; }
fill() { for one in $a $b $c; do dd if=/dev/urandom of="$one" bs=128k seek=1 count=63 iflag=fullblock oflag=direct status=none; done; }

# shellcheck disable=SC2086 # options
ours vgcreate -q -s 128k $small v "$a" "$b" "$c"
create -l 3 -n split v "$a"
create -l 20 -n long v "$a"
ours lvextend -q -l +2 v/split "$b"
ours lvextend -q -l +2 v/split "$a"
volumes='split long'
fill
data=$(contents ours)

echo 'what cannot move'
denied 'No data to move for v' pvmove "$c"
denied 'Failed to find LV with name none' pvmove -n none "$a"
denied 'no host has 20 free extents' pvmove "$a" "$c:0-9"
denied 'Failed to find physical volume' pvmove /dev/null
untouched ours 0 pvmove -t "$a"

echo 'a part of a volume, and a disk'
equal 'pvmove' "$(ours pvmove -n v/long "$a:10-14" "$c")" "  $a: Moved: 100.00%"
equal 'the disks' "$(on long)" "$a $c $a"
ours pvchange -q -x n "$a"
ours pvmove -q "$a"
ours vgreduce -q v "$a"
dd if=/dev/zero of="$a" bs=1M count=8 oflag=direct status=none
equal 'the data' "$(contents lvm2)" "$data"
# shellcheck disable=SC2086 # options
ours vgextend -q $small v "$a"

echo 'a move that is only recorded keeps its extents, until it is called off'
free=$(field vgs -o vg_free_count v)
from=$(on long | cut -d ' ' -f 1)
ours pvmove -b -n long "$from" "$a"
equal 'the report' "$(field lvs -a -o move_pv,copy_percent v/pvmove0)" "$from 0.00"
equal 'what LVM2 says' "$(lvm2 vgck v 2>&1) $(lvm2 lvs --noheadings -o lv_name v | xargs)" ' long split'
for command in 'lvremove -y v/pvmove0' 'vgremove -y v' 'vgcfgrestore v' "pvmove $a"; do
    # shellcheck disable=SC2086 # a command line
    denied 'pvmove in progress' $command
done
ours pvmove --abort
equal 'afterwards' "$(field vgs -o vg_free_count v) $(contents lvm2)" "$free $data"

echo 'a move that is killed goes on'
ours lvremove -q -y v/split
volumes=long data=$(content ours long) from=$c to=$a
on long | grep -qv "$b" || ours pvmove -q "$b" "$c"
# strace counts the calls of each thread by themselves. So with -f it kills the copying, and without -f the commit after it.
for round in fdatasync:-fqq pwrite64:-fqq pwrite64:-qq; do
    call=${round%:*} at=1
    until strace "${round#*:}" -o "$tmp/trace" -e "trace=$call" -e "inject=$call:signal=KILL:when=$at" vg-tool pvmove "$from" "$to" >"$tmp/out" 2>&1; do
        grep -q 'killed by SIGKILL' "$tmp/trace" || fail "$call $at: $(cat "$tmp/out")"
        equal "$call $at: the data" "$(contents lvm2)" "$data"
        ours pvmove -q 2>/dev/null
        equal "$call $at: in the end" "$(field lvs -a -o lv_name v) $(contents ours)" "long $data"
        [ "$(on long)" = "$from" ] || { to=$from && from=$(on long); }
        dd if=/dev/zero of="$to" bs=128k seek=1 count=63 oflag=direct status=none
        at=$((at + 1))
    done
    [ $at -gt 10 ] || fail "only $at calls of $call"
    to=$from from=$(on long)
done

echo 'a dead destination'
ours pvmove -b "$from" "$to"
# shellcheck disable=SC2046 # disks
only $(printf '%s\n' "$a" "$b" "$c" | grep -vx "$to")
denied 'while PVs are missing' pvmove
ours pvmove --abort 2>/dev/null
equal 'afterwards' "$(field lvs -a -o lv_name v) $(contents ours)" "long $data"
only "$a" "$b" "$c"
ours vgck -q --updatemetadata v 2>/dev/null
ours vgremove -q -y v

echo 'the copies of a clustered group stay apart'
conf 2
states_in_memory
join 1
join 2
quorate 1 2
export CLUSTER_CONF="$tmp/cluster.conf" CLUSTER_SOCKET="$tmp/1.sock"
ours vgcreate -q -s 128k v "$a" "$b" "$c"
create -l 4 -m 1 -n raid v "$a" "$b"
create -l 4 -n half0 v "$a"
create -l 4 -n half1 v "$b"
id() { field lvs -o vg_uuid,lv_uuid "v/$1" | tr -d ' -'; }
ctl 1 "$(jq -cn --arg h0 "$(id half0)" --arg h1 "$(id half1)" '
    def half(n; id): { volume: "v/half\(n)", id: id, array: "1", current: true, home: "host\(n)" };
    { id: 1, op: "put", key: "xen/copies/web", value: ({ generation: 1, copies: [half(0; $h0), half(1; $h1)] } | tojson) }')" >"$tmp/out"
fill
volumes='raid_rmeta_0 raid_rimage_0 half0' data=$(contents ours)
denied 'away from its disk and its other copies' pvmove -n half0 "$a" "$b"
denied 'away from its disk and its other copies' lvconvert --replace "$a" v/raid "$b"
ours lvconvert -q --replace "$a" v/raid
equal 'the leg' "$(on raid_rmeta_0) $(on raid_rimage_0) $(on half0)" "$c $c $a"

echo 'a volume that is active on another host is left to that host'
ctl 2 "{\"id\":1,\"op\":\"lock\",\"resource\":\"$(id half0)\",\"mode\":\"EX\",\"sticky\":true}" >"$tmp/out"
start pvmove.log vg-tool pvmove "$a"
wait_for 10 grep Waiting "$tmp/pvmove.log"
equal 'the half' "$(on half0)" "$a"
ctl 2 "{\"id\":1,\"op\":\"unlock\",\"resource\":\"$(id half0)\",\"sticky\":true}" >"$tmp/out"
wait "$pid" || fail "$(cat "$tmp/pvmove.log")"
equal 'the data' "$(on half0) $(contents ours)" "$c $data"
equal 'the record' "$(cluster-stat keys xen/copies/ --json | jq -c '.value | fromjson | [.copies[] | .current, .home]')" '[true,null,true,"host1"]'

echo 'vg-keeper carries out a move that was only recorded'
start keeper.log env VG_KEEPER_LOCK="$tmp/keeper.lock" vg-keeper
ours pvmove -b "$c" "$a"
is_empty() { [ "$(field pvs -o pv_pe_alloc_count "$c")" = 0 ]; }
wait_for 10 is_empty
equal 'the data' "$(contents ours)" "$data"
