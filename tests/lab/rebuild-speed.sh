#!/bin/sh
# Rebuilds and moves a volume between two hosts, for `scripts/bench rebuild'. A line with tabs has a case, our milliseconds,
# those to compare with, and the goal.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 2 --no-xen --disk 64M --disk 512M
give_programs node1 node2
a_cluster node1 node2
on node1 'modprobe -a aoe dm-raid raid1 dm-delay dm-multipath dm-round-robin loop && aoe-interfaces eth1'
exports node2
daemon node1 vg-keeper vg-keeper
await node1 30 'aoe-discover && aoe-stat e0.1'
# The disks' files get their blocks now, and not in the first case.
for disk in /dev/vdc /dev/etherd/e0.1; do on node1 "dd if=/dev/zero of=$disk bs=4M count=128 oflag=direct status=none"; done
on node1 'set -e; vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.1; vg-tool lvcreate -n m -L 256M vg /dev/vdc; vg-tool lvchange --gate vg/m
    dd if=/dev/urandom of=/dev/vg/m bs=4M count=64 iflag=fullblock oflag=direct status=none'

row() {
    [ -n "$2" ] || fail "$1: nothing was measured"
    printf '%s\t%s\t%s\t%s\n' "$@"
}
took() {
    on node1 "cat /proc/uptime; { $1; } >&2 && cat /proc/uptime" |
        awk 'NR == 2 { printf "%d\n", ($1 - began) * 1000 } { began = $1 } END { exit NR != 2 }'
}
is_synced='dmsetup status vg-m-real | grep -q " AA .* idle"'
dd=$(took 'dd if=/dev/vdc of=/dev/etherd/e0.1 bs=4M skip=1 seek=1 count=64 iflag=direct oflag=direct conv=fsync status=none')
row 'a rebuild of 256 MiB, against dd' "$(took "vg-tool lvconvert -y -m 1 vg/m && until $is_synced; do sleep 0.5; done")" "$dd" 0.8
await node1 30 'vg-tool lvconvert -y -m 0 vg/m /dev/etherd/e0.1'
row 'pvmove of 256 MiB, against dd' "$(took 'vg-tool pvmove -q /dev/vdc')" "$dd" 0.8

# gaps COMMAND: the times between two durable writes while it runs, in rising order.
gaps() {
    on node1 ': >/run/writer.log'
    daemon node1 writer 'records write --interval-ms 0 /dev/vg/m'
    await node1 30 'grep -q "^record " /run/writer.log'
    on node1 "$1" >&2
    stop node1 writer
    on node1 'cat /run/writer.log' | awk 'NF == 3 { if (last) print $3 - last; last = $3 }' | sort -n
}
p99() { awk '{ gap[NR] = $1 } END { print gap[int(NR * 0.99)] }'; }
writes='until [ $(wc -l </run/writer.log) -ge 200 ]; do sleep 1; done'
on node1 'dd if=/dev/zero of=/dev/vg/m bs=4M count=4 oflag=direct status=none'
row "a writer's longest wait during pvmove, against its limit" "$(gaps 'vg-tool pvmove -q /dev/etherd/e0.1' | tail -n 1)" 1000 1
row "the same during lvconvert -m 1" "$(gaps 'vg-tool lvconvert -y -m 1 vg/m && sleep 1' | tail -n 1)" 1000 1
rebuilding=$(gaps "$writes; ! $is_synced" | p99)
await node1 600 "$is_synced"
row 'fsync during a rebuild, p99, against three times the usual' "$rebuilding" $((3 * $(gaps "$writes" | p99))) 1
