#!/bin/sh
# lvconvert --repair gives a pool with a damaged space map its mappings back, and keeps the damaged metadata.
# shellcheck disable=SC2086 # lists of options
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
requires strace thin_repair

new_disk a 33M
a=$disk
export TMPDIR="$tmp"
ours vgcreate -q -s 1m $small v "$a"
ours lvcreate -q -an -T -L 8m v/pool
# start VOLUME: where it begins on the disk, in blocks of 128 KiB.
start() { echo $((1 + 8 * $(field lvs -a -o devices "v/$1" | sed 's/.*(//; s/)//'))); }
content() { dd if="$a" of="$tmp/read" bs=128k skip="$(start "$1")" count=16 iflag=direct status=none; }
cat >"$tmp/xml" <<END
<superblock uuid="" time="0" transaction="0" data_block_size="128" nr_data_blocks="128">
<device dev_id="1" mapped_blocks="9" transaction="0" creation_time="0" snap_time="0">
<range_mapping origin_begin="3" data_begin="7" length="9" time="0"/>
</device>
</superblock>
END
truncate -s 2M "$tmp/metadata"
thin_restore -q -i "$tmp/xml" -o "$tmp/metadata"
mappings=$(thin_dump "$tmp/metadata" | grep range_mapping)
# At byte 208 the superblock names the block with the index of the metadata's space map.
dd if=/dev/zero of="$tmp/metadata" bs=4k seek="$(od -An -tu8 -j208 -N8 "$tmp/metadata" | xargs)" count=1 conv=notrunc status=none
! thin_check -q "$tmp/metadata" 2>/dev/null || fail 'no damage'
dd if="$tmp/metadata" of="$a" bs=128k seek="$(start pool_tmeta)" oflag=direct status=none

for program in false true absent; do
    denied 'Manual repair required' lvconvert --repair --config "global/thin_repair_executable=\"/bin/$program\"" v/pool
done
untouched ours 0 lvconvert -t --repair v/pool
# Only the spare has room.
ours lvcreate -q -an -l 100%FREE -n rest v 2>/dev/null
state() { $1 lvs -a --noheadings -o lv_name,devices 2>/dev/null; }
settle() { content pool_tmeta && { cmp "$tmp/read" "$tmp/metadata" || thin_check -q "$tmp/read"; }; }
killed lvconvert --repair v/pool
content pool_tmeta
thin_check -q "$tmp/read"
equal 'mappings' "$(thin_dump "$tmp/read" | grep range_mapping)" "$mappings"
content pool_meta0
cmp "$tmp/read" "$tmp/metadata"

ours lvchange -q -Zn --discards ignore --errorwhenfull y v/pool
equal 'its properties' "$(lvm2 lvs --noheadings -o zero,discards,lv_when_full v/pool | xargs)" 'ignore error'
