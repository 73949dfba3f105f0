#!/bin/sh
# What snapshots, merges, thin volumes and clones do with data, also while it is in use.
. "$(dirname -- "$0")/lib.sh"
new_group 4M

# The paper's lines. A mounted file system is clean in its snapshot, and has what was only in memory.
vg-tool lvcreate -q -y -n virgin -L 32M v
mkfs.ext4 -q /dev/v/virgin
mkdir -p fs
mount /dev/v/virgin fs
echo before >fs/file
vg-tool lvcreate -q -s -n clone -L 4M /dev/v/virgin
echo after >fs/file
sync
vg-tool lvextend -q +4M /dev/v/clone
equal "sectors of the store" "$(dmsetup status v-clone | sed 's|.*/||; s/ .*//')" 16384
e2fsck -fn /dev/v/clone >out 2>&1 || fail "e2fsck: $(cat out)"
equal "the snapshot's file" "$(debugfs -R 'cat file' /dev/v/clone 2>/dev/null)" before
refused 'v/virgin in use' lvremove -y v/virgin
refused 'cannot be reduced' lvreduce -y -L 4M v/clone
refused 'cannot be reduced' lvreduce -y -L 4M v/virgin
vg-tool lvrename -q v clone back
vg-tool lvchange -an v/back 2>&1 | grep -q 'stays active while v/virgin is in use' || fail "-an of a snapshot"

# A merge waits until the origin is closed.
vg-tool lvconvert --merge v/back | grep -q 'next activation' || fail "a merge into an open origin"
equal "meanwhile" "$(column virgin lv_attr) $(cat fs/file)" 'Owi-aos--- after'
umount fs
vg-tool lvchange -an v/virgin
vg-tool lvchange -ay v/virgin
vg-tool lvchange --gate v/virgin
mount /dev/v/virgin fs
vg-tool lvconvert -q --merge v/back
equal "after the merge" "$(cat fs/file) $(devices)" 'before v-virgin v-virgin-path'
umount fs
vg-tool lvchange -an v/virgin

# An overflow takes the snapshot, and not the origin.
vg-tool lvcreate -q -y -n o -L 16M v
put o one
vg-tool lvcreate -q -s -n kept -L 20M v/o
put o two
vg-tool lvcreate -q -s -n small -L 4M v/o
dd if=/dev/zero of=/dev/v/o bs=1M seek=1 count=5 oflag=direct status=none
equal "a full snapshot" "$(column small lv_attr,data_percent)" 'swi-I-s--- 100.00'
refused invalidated lvconvert --merge v/small
vg-tool lvremove -q -y v/small
# Another snapshot keeps what a merge overwrites, also behind a gate.
vg-tool lvcreate -q -s -n later -L 20M v/o
put o three
vg-tool lvchange --gate v/later
vg-tool lvconvert -q --merge v/kept
equal "origin and other snapshot" "$(got o) $(got later)" 'one two'
vg-tool lvremove -q -y v/o

# A snapshot whose disk has failed is still invalid after the next activation.
vg-tool lvcreate -q -y -n o -L 8M v
vg-tool lvcreate -q -s -n failed -L 4M v/o
dmsetup wipe_table v-failed-cow
put o newer
vg-tool lvchange -an v/o
vg-tool lvchange -ay v/o
equal "a snapshot whose disk has failed" "$(column failed lv_attr)" swi-I-s---
vg-tool lvremove -q -y v/failed

# A transient snapshot outlives changes of its origin, but not its deactivation.
vg-tool lvcreate -q -s -n brief -L 4M --addtag vg-tool.transient v/o
put o newest
vg-tool lvchange --gate v/o
vg-tool lvextend -q -L +4M v/brief
equal "a transient snapshot" "$(got brief)" newer
vg-tool lvchange -an v/o
refused invalidated lvconvert --merge v/brief
refused 'is invalid, so its tag' lvchange --deltag vg-tool.transient v/brief
vg-tool lvchange -ay v/o
vg-tool lvchange --refresh --gate v/o
equal "afterwards" "$(column brief lv_attr) $(got o) $(got brief 2>/dev/null)" 'swi-I-s--- newest '
vg-tool lvremove -q -y v/brief
vg-tool lvremove -q -y v/o

# Thin volumes.
vg-tool lvcreate -q -T -L 16M -V 64M -n t v/p 2>/dev/null
put t one
vg-tool lvcreate -q -s -K -n ts v/t 2>/dev/null
put t two
equal "thin origin and snapshot" "$(got t) $(got ts)" 'two one'
vg-tool lvextend -q -L 64M --poolmetadatasize +4M v/p
vg-tool lvextend -q -L +4M v/t
equal "blocks of metadata, chunks" "$(dmsetup status v-p-tpool | awk '{ print $5, $6 }' | sed 's|[0-9]*/||g')" '2048 1024'
equal "bytes of the thin volume" "$(blockdev --getsize64 /dev/v/t)" $((68 << 20))
vg-tool lvconvert -q --merge v/ts
equal "a merged thin snapshot" "$(got t)" one
vg-tool vgchange -q -an v
vg-tool lvremove -q v/t
equal "devices after a removal from an inactive pool" "$(devices)" 'No devices found'
vg-tool lvchange -ay v/p
equal "use of an empty pool" "$(column p data_percent)" 0.00

# A clone has none of the old data of its extents. A thin one needs no space for zeros.
vg-tool lvcreate -q -y -n old -L 32M v
yes | dd of=/dev/v/old bs=1M iflag=fullblock count=32 oflag=direct status=none
vg-tool lvremove -q -y v/old
vg-tool clone -q v/virgin v/thick
vg-tool clone -q --thinpool p v/virgin v/thin
equal "source, clones" "$(column virgin lv_attr) $(column thick lv_attr,lv_tags)" '-wi------- -wi-a-----'
vg-tool lvchange -ay v/virgin
cmp /dev/v/virgin /dev/v/thick
cmp /dev/v/virgin /dev/v/thin
[ "$(column thin data_percent | cut -d. -f1)" -lt 50 ] || fail "a thin clone uses $(column thin data_percent)%"
refused 'already exists' clone v/virgin v/thick
refused 'in use' clone v/virgin v/new 3</dev/v/virgin
# The source is written after the clone has read its start.
strace -f -qq -o trace -e trace=fallocate -e inject=fallocate:signal=STOP:when=1 vg-tool clone v/virgin v/torn 2>err &
until grep -qs 'stopped by SIGSTOP' trace; do sleep 0.1; done
put virgin meanwhile
# Each of its threads stops it once.
while clone=$(pidof vg-tool); do kill -CONT "$clone" 2>/dev/null || :; sleep 0.1; done
! wait $! || fail "a source that has changed was cloned"
equal "a torn clone" "$(grep -c 'has changed while it was copied' err) $(vg-tool lvs v | grep -c torn)" '1 0'

# A request that waits in a gate is still there after the volume has grown and got a snapshot.
vg-tool lvchange --gate v/thick
path=$(dmsetup info -c --noheadings -o major,minor v-thick-path)
dmsetup message v-thick 0 "fail_path $path"
put thick waited &
writer=$!
until [ "$(awk '{ print $2 }' "/sys/block/dm-$(dmsetup info -c --noheadings -o minor v-thick)/inflight")" != 0 ]; do :; done
vg-tool lvcreate -q -s -n backup -L 4M v/thick
kill -0 "$writer" || fail "a snapshot has ended the waiting request"
vg-tool lvremove -q -f v/backup
vg-tool lvextend -q -L +4M v/thick
wait "$writer" || fail "the waiting request has failed"
equal "after lvextend" "$(got thick) $(blockdev --getsize64 /dev/v/thick)" "waited $((36 << 20))"
dmsetup table v-thick | grep -q queue_if_no_path || fail "the gate does not hold any more"
# A gate that was let go stays so.
dmsetup message v-thick 0 fail_if_no_path
dmsetup message v-thick 0 "fail_path $path"
vg-tool lvextend -q -L +4M v/thick
! dmsetup table v-thick | grep -q queue_if_no_path || fail "a gate that was let go holds again"
vg-tool vgremove -q -y v
equal "devices in the end" "$(devices)" 'No devices found'
