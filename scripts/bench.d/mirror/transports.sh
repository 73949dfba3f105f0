# Sourced by run: the raid1 volume over both transports and at both MTUs. node1 has the mirrors, over AoE.
# shellcheck shell=sh disable=SC2154,SC2034 # variables of run and the libraries

# raid CASE LIMIT GOAL RAMP SECONDS OPTION...
raid() {
    name=$1 limit=$2 goal=$3 devices='drbd0 vg/m'
    shift 3
    turns node1 "$@" >"$tmp/turns"
    rates "$name" "$limit" "$goal" vg/m
}
# stream WAY LIMIT GOAL [OPTION]
stream() { raid "$1, sequential write" "$2" "$3" 0 1 rw=write bs=1m iodepth=4 end_fsync=1 ${4:+"$4"}; }
# writes WAY LIMIT LIMIT LIMIT
writes() {
    stream "$1" "$2" 1.0
    raid "$1, durable 4K depth 1, within 1 GiB" "$3" 1.3 1 1 rw=randwrite bs=4k iodepth=1 sync=dsync size=1g
    raid "$1, durable 4K depth 32, within 1 GiB" "$4" 1.0 1 1 rw=randwrite bs=4k iodepth=32 sync=dsync size=1g
}
# A host without a copy reads through such a device.
remote_reads() { devices=mapper/vg-m_rimage_1 && turns node1 0 1 rw=read bs=1m iodepth=4 | cut -d ' ' -f 3 | median; }

over_aoe=$(remote_reads)
mtu_is 1500 >&2
# With gtod_reduce, fio looks at the clock only every 64 requests. These turns then take so long that vg-keeper may drop the leg as slow.
stream 'AoE, MTU 1500' 0.04 - gtod_reduce=0
window 128
stream 'AoE, MTU 1500, window 128' 0.04 - gtod_reduce=0
{ leaves node1 && mtu_is 9000 && to_nvme && takes node1; } >&2
for mtu in 9000 1500; do
    mtu_is $mtu >&2
    writes "NVMe/TCP, MTU $mtu" 0.58 0.65 0.44
    remote_reads | awk -v peer="$over_aoe" -v name="NVMe/TCP, MTU $mtu, remote sequential read, against AoE at 9000" \
        '{ printf "%s\t%.0f/s\t%.0f/s\t%.2f\t1.2\t3\n", name, $1, peer, $1 / peer }'
done
