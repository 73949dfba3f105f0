#!/bin/sh
# A clustered group goes on without a disk. Old metadata is never used, in any order of absences, and a disk that returns
# gets the newest.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
. "$top/tests/lib/cluster.sh"
requires strace

conf 1
states_in_memory
join 1
quorate 1
export CLUSTER_CONF="$tmp/cluster.conf" CLUSTER_SOCKET="$tmp/1.sock"
new_disk a 32M && a=$disk
new_disk b 32M && b=$disk
new_disk c 32M && c=$disk
create() { ours lvcreate -q -an "$@" 2>"$tmp/err" || fail "lvcreate $*: $(cat "$tmp/err")"; }
names() { field lvs -o lv_name v; }
seqno_on() { lvm pvck --dump metadata "$1" 2>/dev/null | sed -n 's/^seqno = //p' | head -n 1; }
are_equal() { [ "$(seqno_on "$a")" -gt 0 ] && [ "$(seqno_on "$a")" = "$(seqno_on "$b")" ]; }

# shellcheck disable=SC2086 # options
ours vgcreate -q -s 1M $small v "$b" "$a"
create -l 2 -n here v "$a"
create -l 2 -n there v "$b"
create -l 2 -n gone v "$b"
create -l 2 -m 1 -n raid v

echo 'everything can be changed, except on the missing disk'
only "$a" "$c"
create -l 1 -n new v
ours lvextend -q -l +100%FREE v/here 2>/dev/null
equal 'the disks' "$(field lvs -o devices v/new v/here | sed 's/([0-9]*)//g' | xargs -n 1 | sort -u)" "$a"
denied 'Insufficient' lvcreate -an -l 1 -n more v
ours vgextend -q v "$c" 2>/dev/null
denied 'Cannot change v/there while its PV .* is missing' lvextend -l +1 v/there
denied 'Cannot change v/there while its PV .* is missing' lvreduce -y -l 1 v/there
denied 'Cannot change v/raid while its PV .* is missing' lvextend -l +1 v/raid
ours lvrename -q v there renamed 2>/dev/null
ours lvremove -q -y v/gone 2>/dev/null
ours vgreduce -q v "$c" 2>/dev/null
for command in 'vgremove -y v' 'vgchange -cn v' 'vgrename v w'; do
    # shellcheck disable=SC2086 # a command line
    denied 'while PVs are missing' $command
done

echo 'the disk that was away is not enough'
only "$b"
before=$(bytes)
for command in 'lvcreate -an -l 1 -n old v' 'lvchange -ay v/gone' 'vgchange -ay v' 'vgreduce --removemissing --force v' \
    'vgck --updatemetadata v' "pvmove $b"; do
    # shellcheck disable=SC2086 # a command line
    denied 'a disk that is away has' $command
done
equal 'the disks' "$(bytes)" "$before"
ours vgchange -q -an v 2>&1 | grep -q 'is away' && fail 'a deactivation needs no new metadata'

echo 'vg-keeper updates it'
only "$a" "$b"
! are_equal || fail 'a report has written'
start keeper.log env VG_KEEPER_LOCK="$tmp/keeper.lock" vg-keeper
wait_for 10 are_equal
end "$pid"
only "$b"
create -l 1 -n later v
equal 'the volumes' "$(names)" 'here later new raid renamed'

echo 'so does any command'
only "$a" "$b"
ours vgchange -q --poll y v 2>/dev/null
are_equal || fail "$(seqno_on "$a") and $(seqno_on "$b")"
equal 'warnings' "$(ours vgck v 2>&1)" ''

echo 'a disk that fails writes is left out, again and again'
for round in 1 2; do
    strace -qq -o "$tmp/trace" -P "$b" -e trace=pwrite64 -e inject=pwrite64:error=EIO vg-tool vgchange -q --addtag "t$round" v 2>"$tmp/err"
    grep -q "Failed to commit VG v: $b" "$tmp/err" || fail "$(cat "$tmp/err")"
done
fails 1 cluster-stat --check
grep -q 'v was changed without its PV' "$tmp/out" || fail "$(cat "$tmp/out")"
ours vgchange -q --poll y v 2>/dev/null
are_equal || fail "$(seqno_on "$a") and $(seqno_on "$b")"

echo 'an interrupted change that only one disk has does not win later'
# dies DISK NAME: the volume is on that disk, and the cluster has not heard of the commit.
dies() {
    only "$1"
    fails 137 strace -qq -o "$tmp/trace" -e trace=fdatasync -e inject=fdatasync:signal=KILL:when=3 vg-tool lvcreate -an -Zn -l 1 -n "$2" v
    names | grep -qw "$2" || fail "$2 was not committed"
}
dies "$b" lost
only "$a"
ours vgchange -q --poll y v 2>/dev/null
only "$b"
denied 'a disk that is away has' lvchange -ay v/lost
only "$a" "$b"
equal 'the volumes' "$(names)" 'here later new raid renamed'
ours vgchange -q --poll y v 2>/dev/null

echo 'but it stays once it was used'
dies "$b" kept
ours vgchange -q --poll y v 2>/dev/null
only "$a"
denied 'vgck --updatemetadata --accept-stale v' lvchange -ay v/here

echo 'a person can give the newer metadata up'
ours vgck -q --updatemetadata --accept-stale v 2>/dev/null
only "$a" "$b"
ours vgchange -q -cn v 2>/dev/null
equal 'what LVM2 reads' "$(lvm2 lvs --noheadings -o lv_name v 2>&1 | xargs)" 'here later new raid renamed'
equal 'keys that are left' "$(cluster-stat keys lvm/ --json)" ''

echo 'a local group goes on with the last leg of a mirror'
new_disk d 32M && d=$disk
new_disk e 32M && e=$disk
only "$d" "$e"
ours vgcreate -q -c n -s 1M own "$d" "$e"
create -l 2 -m 1 -n raid own
denied 'use LVM2' lvconvert -y -m 0 own/raid
place=$(field lvs -a -o devices own | xargs -n 1 | grep "^$e(1)")
only "$e"
ours lvconvert -q -y -m 0 own/raid 2>/dev/null
ours vgreduce -q --removemissing own 2>/dev/null
equal 'what LVM2 says' "$(lvm2 vgck own 2>&1)$(lvm2 lvs -a --noheadings -o lv_name,segtype,devices own | xargs)" "raid linear $place"
