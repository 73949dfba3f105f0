#!/bin/sh
# A host that reaches fewer disks than the others cannot lock them out of a group. Dead hosts and disks have no vote.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/reach.sh"
requires strace

conf 3
states_in_memory
for node in 1 2 3; do join $node; done
quorate 1 2 3
new_disk a 32M && a=$disk
new_disk b 32M && b=$disk
new_disk c 32M && c=$disk
sees 1 "$a" "$b" "$c"
# shellcheck disable=SC2086 # options
ours vgcreate -q -s 1M $small v "$a" "$b" "$c"
create raid -m 1 v "$a" "$b"
for node in 1 2 3; do reaches $node "$a" "$b" "$c"; done

echo 'a new disk counts against a host only when it has had the time to find it'
new_disk d 32M && d=$disk
watches 3 "$a" "$b" "$c"
slow=$pid
sees 1 "$a" "$b" "$c" "$d"
ours vgextend -q v "$d"
for node in 1 2; do reaches $node "$a" "$b" "$c" "$d"; done
is_blamed() { cluster-stat --check --json | jq -r '.findings[].what' | grep "$net.3 misses disks"; }
! is_blamed || fail 'node 3 is blamed at once'
wait_for 25 is_blamed
end "$slow"
ours vgreduce -q v "$d"
for node in 1 2 3; do reaches $node "$a" "$b" "$c"; done

echo 'a link that fails during a change'
# cut_at NUMBER: node 3 loses the other hosts' disks at that write to them.
cut_at() {
    sees 3 "$a" "$b" "$c"
    # strace counts only the calls for these disks. The scan reads them as often as a report does.
    strace -qq -o "$tmp/trace" -P "$a" -P "$b" -e trace=pread64 vg-tool vgs v >/dev/null 2>&1
    fails 5 strace -qq -o "$tmp/trace" -P "$a" -P "$b" -e inject="pwrite64:error=EIO:when=$1+" \
        -e inject="pread64:error=EIO:when=$((2 * $(wc -l <"$tmp/trace") + 1))+" vg-tool lvcreate -an -l 1 -n cut v "$c"
    says 'this host cannot reach disks that work on'
}
cut_at 1
equal 'the volumes' "$(field lvs -o lv_name v)" raid
# Each of the two disks gets the text and the precommit first.
cut_at 5
says 'has changed on its disks nevertheless'
sees 3 "$c"
denied 'this host cannot reach disks' vgchange --poll y v
for node in 2 1; do reaches $node "$a" "$b"; done
can_start
equal 'the volumes' "$(field lvs -o lv_name v)" raid
sees 1 "$a" "$b" "$c"
can_start

echo 'the odd one out changes nothing, not even by force, and can still start'
reaches 3 "$c"
reaches 1 "$a" "$b"
at 3 denied "cannot reach disks that work on $net.1, $net.2" lvcreate -an -l 1 -n odd v
says "change the group on $net.1"
denied 'this host cannot reach disks' vgck --updatemetadata --yes v
denied 'this host cannot reach disks' vgck --updatemetadata --accept-stale --yes v
can_start

echo 'the healthy hosts go on, and the odd one is not told to undo that'
at 1 create healthy v
at 2 can_start
at 3 denied "That disk works on $net.1, $net.2" lvchange -ay v/raid
! grep accept-stale "$tmp/err" || fail 'the advice would undo the change'
denied 'That disk works on' vgck --updatemetadata --accept-stale --yes v

echo 'a host that misses one disk does not take it from the others'
for node in 1 2; do reaches $node "$a" "$b" "$c"; done
can_start
sees 3 "$a" "$c"
denied 'this host cannot reach disks' lvconvert -y --repair v/raid

echo 'a dead host has no vote'
reaches 3 "$c"
reaches 1 "$a"
reaches 2
down 3
has_lost_one() { cluster-stat --json | jq -e '.quorate and any(.members[]; .state != "member")'; }
at 1 wait_for 20 has_lost_one
create backup v

echo 'on a tie both start, and a person chooses the host that changes the group'
sees 1 "$a" "$b"
can_start
reaches 1 "$a"
reaches 2 "$b"
at 1 denied 'vg-tool vgck --updatemetadata --yes v' lvcreate -an -l 1 -n tie v
can_start
at 2 can_start
denied 'Go on alone' vgck --updatemetadata v </dev/null
ours vgck -q --updatemetadata --yes v 2>/dev/null
create chosen v
at 1 denied "That disk works on $net.2" lvchange -ay v/raid

echo 'on a tie, a start settles an interrupted change'
sees 1 "$a" "$b"
can_start
fails 137 strace -qq -o "$tmp/trace" -e trace=pwrite64 -e inject=pwrite64:signal=KILL:when=5 vg-tool lvcreate -an -l 1 -n killed v
sees 1 "$a"
can_start

echo 'a disk that has just died does not count'
sees 1 "$a" "$b"
can_start
watches 2 "$a" "$b"
truncate -s 0 "$tmp/b.img"
losetup -c "$b"
at 1 create rebuilt v
