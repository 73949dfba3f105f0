# Sourced by run: writes below a snapshot, as during a backup, with several sizes of its chunks. The peer has LVM2's 4 KiB.
# shellcheck shell=sh disable=SC2154 # variables of run and the libraries

# below_snapshot KIB: prints the milliseconds of a first scattered write of 4 KiB, the KiB that it takes in the store, and the
# milliseconds for each MiB of a first long write, of the next one to that place, and of the snapshot's reader.
below_snapshot() {
    on node1 "vg-tool lvcreate -s -c $1k -L 1G -n frozen vg/raw30 /dev/vdc" >&2
    fio_settings '[scattered]' filename=/dev/vg/raw30 offset=1g size=1g rw=randwrite number_ios=300 | run_jobs node1 | awk '{ print 1000 / $2 }'
    on node1 'dmsetup status vg-frozen' | awk '{ print $4 / 2 / 300 }'
    fio_settings bs=1m size=24m rw=write iodepth=4 stonewall '[first]' filename=/dev/vg/raw30 '[again]' filename=/dev/vg/raw30 \
        '[reader]' filename=/dev/vg/frozen rw=read iodepth=1 offset=4g | run_jobs node1 | awk '{ print 1000 / $2 }'
    on node1 'vg-tool lvremove -y vg/frozen' >&2
}

chunks() {
    for kib in 4 16 64; do below_snapshot $kib >"$tmp/chunk$kib"; done
    for kib in 16 64; do
        printf '%s\n' 'ms a first write of 4 KiB' 'KiB its room in the store' 'ms a first write of 1 MiB' 'ms the next one there' \
            "ms the backup's read of 1 MiB" | paste "$tmp/chunk$kib" "$tmp/chunk4" - |
            while read -r ours peer unit name; do row "chunks of $kib KiB, $name" "$ours" "$peer" "$unit" - -; done
    done
}
