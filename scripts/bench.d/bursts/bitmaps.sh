# Sourced by run: volumes whose bitmaps are cleared at several intervals. vg-tool's is 30 s, and md's own is 5 s.
# shellcheck shell=sh disable=SC2016,SC2154 # commands for the hosts; variables of run and the libraries
sleeps='5 30 60'

# sleepy_raid NAME SECONDS: each new table reads `daemon_sleep' from the bitmap's header.
sleepy_raid() {
    a_large_raid "$1"
    on node1 "vg-tool lvchange -aey vg/$1"
    # vg-keeper replaces a table that has begun with a stale leg. The former one would write its own header back.
    await node1 60 "dmsetup table vg-$1-real | grep 'min_recovery_rate 0' && ! pidof vg-tool"
    on node1 "set -e; dmsetup suspend vg-$1-real
        for leg in 0 1; do printf '\\$(printf %o "$2")' | dd of=/dev/mapper/vg-$1_rmeta_\$leg-path bs=1 seek=4152 conv=fsync; done
        dmsetup table vg-$1-real | dmsetup load vg-$1-real; dmsetup resume vg-$1-real"
}

fio_settings() { printf '%s\n' '[global]' thread ioengine=libaio direct=1 bs=4k norandommap randrepeat=0 disk_util=0 allow_file_create=0 "$@"; }

# after_rest CASE LIMIT GOAL GIB STRIDE OPTION...: each device is written every STRIDE MiB, rests for about 25 s, and then gets
# a burst of 2 s. DRBD forgets nothing in a rest, and is slowest to fill, so it comes first.
after_rest() {
    name=$1 limit=$2 goal=$3 size=$4 stride=$5 devices='drbd0 vg/raw60 vg/raw5 vg/raw30'
    shift 5
    for round in $(seq "$rounds"); do
        {
            fio_settings "size=${size}g" "rw=write:$((stride * 1024 - 4))k" "number_ios=$((size * 1024 / stride))" iodepth=64 iodepth_batch=64 iodepth_low=1
            for device in $devices; do printf '%s\n' "[$device]" "filename=/dev/$device" stonewall; done
        } | run_jobs node1 >&2
        # fio's start and the turns before it add five seconds.
        sleep 20
        {
            fio_settings "size=${size}g" rw=randwrite time_based runtime=2 gtod_reduce=1 "$@"
            for device in vg/raw5 vg/raw30 vg/raw60 drbd0; do printf '%s\n' "[$device $round]" "filename=/dev/$device" stonewall; done
        } | run_jobs node1
    done >"$tmp/turns"
    rates "after a rest, $name" "$limit" "$goal" vg/raw30
    for seconds in 5 60; do rates "the same with $seconds s" - - "vg/raw$seconds"; done
}

lone_writes() {
    {
        fio_settings size=4m rw=randwrite sync=dsync thinktime=700ms number_ios=15 lat_percentiles=1
        for device in vg/raw30 drbd0; do printf '%s\n' "[$device]" "filename=/dev/$device" stonewall; done
    } | run_jobs node1 >&2
    # shellcheck disable=SC2046 # two numbers
    row 'a durable write each 700 ms' $(jq '.jobs[].write.lat_ns.percentile."50.000000" / 1e6' "$tmp/json") ms 0.2 -
}

# dirty NAME: the MiB that the bitmap on node2's disk marks. After a crash of node1, its resync would copy these.
dirty() {
    od -An -v -tu1 -w1 -N 128 -j $(($(place "$1" meta_1) + 4352)) "$LAB_DIR/node2/vdc.img" |
        awk '{ for (byte = $1; byte; byte = int(byte / 2)) bits += byte % 2 } END { print bits * 64 }'
}
# Five scattered writes a second; and ext4 with a synced log, and a new file each second in one of 100 folders.
dirty_regions() {
    on node1 "set -e; for seconds in $sleeps; do"'
        mkfs.ext4 -q -E nodiscard,lazy_itable_init,lazy_journal_init /dev/vg/files$seconds; mkdir -p /mnt/$seconds
        mount -t ext4 -o noinit_itable /dev/vg/files$seconds /mnt/$seconds; (cd /mnt/$seconds; mkdir $(seq 0 99)); sync
        dmsetup suspend vg-files$seconds-real; dmsetup resume vg-files$seconds-real; done' >&2
    {
        fio_settings size=63g rw=randwrite rate_iops=5 time_based runtime=190
        for seconds in $sleeps; do printf '%s\n' "[$seconds]" "filename=/dev/vg/raw$seconds"; done
    } | run_jobs node1 >&2 &
    writer=$!
    on node1 'rm -f /run/enough; cd /mnt; until [ -e /run/enough ]; do file=$((RANDOM % 100))/$RANDOM
        for top in *; do printf %20000s >$top/$file; echo $file >>$top/log; done; sync */log; sleep 1; done; umount *' >&2 &
    files=$!
    # The longest interval is steady after two of them, and the samples cover a third one.
    sleep 125
    for _ in $(seq 20); do
        for seconds in $sleeps; do for kind in raw files; do dirty "$kind$seconds" >>"$tmp/dirty.$kind$seconds"; done; done
        sleep 3
    done
    on node1 'touch /run/enough'
    wait "$writer" && wait "$files"
    for seconds in $sleeps; do
        row "resync after a crash with $seconds s, scattered writes" "$(median <"$tmp/dirty.raw$seconds")" 65536 MiB - -
        row "resync after a crash with $seconds s, ext4" "$(median <"$tmp/dirty.files$seconds")" 65536 MiB - -
    done
}
