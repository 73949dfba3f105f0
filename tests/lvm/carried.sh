#!/bin/sh
# Volumes of types that vg-tool does not make are listed as in LVM2, and stay as they are while their group changes around them.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
. "$top/tests/lib/lvm-reports.sh"

new_disk a 33M
a=$disk
new_disk b 33M
b=$disk
ours vgcreate -q -s 1m v "$a" "$b"
number=0
# volume NAME STATUS KEYS: a volume of two extents. Without KEYS it is linear, on the second disk.
volume() {
    number=$((number + 1))
    printf '%s { id = "%032d" status = ["READ", "WRITE"%s] segment_count = 1\n' "$1" $number "${2:+, \"$2\"}"
    echo "segment1 { start_extent = 0 extent_count = 2"
    echo "${3:-type = \"striped\" stripe_count = 1 stripes = [\"pv1\", $((2 * number))]} } }"
}
# with_volumes: the group's backup, with the volumes on standard input.
with_volumes() { sed '$d' "$tmp/empty" && echo 'logical_volumes {' && sed 's/^f_cvol {/& flags = ["CACHE_VOL"]/' && echo '} }'; }
ours vgcfgbackup -q -f "$tmp/empty" v
{
    for part in c_corig p_cpool_cdata p_cpool_cmeta w_wcorig f_cvol i_iorig i_imeta; do volume $part ''; done
    volume p_cpool '' 'type = "cache-pool+METADATA_FORMAT" data = "p_cpool_cdata" metadata = "p_cpool_cmeta" chunk_size = 128
        metadata_format = 2 cache_mode = "writeback" policy = "smq" policy_settings { migration_threshold = 4096 }'
    volume c VISIBLE 'type = "cache" cache_pool = "p_cpool" origin = "c_corig"'
    volume w VISIBLE 'type = "writecache" writecache = "f_cvol" origin = "w_wcorig" writecache_block_size = 4096 high_watermark = 60'
    volume i VISIBLE 'type = "integrity" origin = "i_iorig" data_sectors = 4096 mode = "J" tag_size = 4 block_size = 512
        internal_hash = "crc32c" meta_dev = "i_imeta"'
} | with_volumes >"$tmp/file"
lvm2 vgcfgrestore -qq -f "$tmp/file" v
# text TOOL: the volumes as it reads them.
text() { $1 vgcfgbackup -qq -f "$tmp/text" v && sed -n '/logical_volumes/,$p' "$tmp/text"; }
# survives TOOL
survives() {
    was=$(text "$1")
    ours lvcreate -q -an -l 100%FREE -n new v 2>/dev/null
    ours lvremove -q v/new
    ours vgsplit -q v other "$b"
    ours vgmerge -q v other
    equal 'the volumes' "$(text "$1")" "$was"
}
survives lvm2
for name in c w i c_corig f_cvol p_cpool_cdata i_imeta; do
    untouched ours 5 lvremove -f v/$name
    untouched ours 5 lvextend -l +1 v/$name
done
untouched ours 5 pvmove "$b"

every_field
number=0
{
    for part in r_rimage_0 r_rmeta_0 r_rimage_1 r_rmeta_1 r_rimage_2 r_rmeta_2 c_corig f_cvol; do volume $part ''; done
    volume r VISIBLE 'type = "raid5" device_count = 3 stripe_size = 128 region_size = 1024
        raids = ["r_rmeta_0", "r_rimage_0", "r_rmeta_1", "r_rimage_1", "r_rmeta_2", "r_rimage_2"]'
    volume c VISIBLE 'type = "cache+CACHE_USES_CACHEVOL" cache_pool = "f_cvol" origin = "c_corig" metadata_format = 2 chunk_size = 128
        cache_mode = "writethrough" policy = "smq" metadata_start = 0 metadata_len = 2048 data_start = 2048 data_len = 2048'
    volume z VISIBLE 'type = "zero"'
} | sed '/^r {/{n;s/= 2/= 4/}' | with_volumes >"$tmp/file"
lvm2 vgcfgrestore -qq -f "$tmp/file" v
every_field
all_were_same

# The LVM2 of Debian 12 does not know vdo.
{
    volume pool_vdata ''
    volume pool VISIBLE 'type = "vdo-pool" data = "pool_vdata" header_size = 1024 virtual_extents = 2 write_policy = auto'
    volume d VISIBLE 'type = "vdo" vdo_pool = "pool" vdo_offset = 0'
} | with_volumes >"$tmp/file"
ours vgcfgrestore -q -f "$tmp/file" v
survives ours
equal vdo "$(field lvs -a -o attr,layout,pool_lv)" 'vwi-XXv--- vdo,sparse pool dwi-XX---- vdo,pool Dwi-XX---- linear'
grep -q 'header_size = 1024' "$tmp/text" || fail 'a key is lost'
for name in d pool pool_vdata; do untouched ours 5 lvremove -f v/$name; done
