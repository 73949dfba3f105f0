#!/bin/sh
# Rebuilds and moves a volume between two hosts, for `scripts/bench rebuild'. A line with tabs has a case, our milliseconds,
# those to compare with, and the goal.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 2 --no-xen --disk 64M --disk 1040M
cleanup '[ "$status" = 0 ] || for host in node1 node2; do on $host "dmesg | tail -n 12; tail /run/target.log /run/vg-keeper.log"; done'
give_programs node1 node2
a_cluster node1 node2
on node1 'modprobe -a aoe dm-raid raid1 dm-delay dm-multipath dm-round-robin loop && aoe-interfaces eth1'
exports node2
daemon node1 vg-keeper vg-keeper
await node1 30 'aoe-discover && aoe-stat e0.1'
# The disks' files get their blocks now, and not in the first case.
for disk in /dev/vdc /dev/etherd/e0.1; do on node1 "dd if=/dev/zero of=$disk bs=4M count=260 oflag=direct status=none"; done
on node1 'set -e; vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.1; vg-tool lvcreate -n m -L 1G vg /dev/vdc; vg-tool lvchange --gate vg/m
    head -c 4194304 /dev/urandom >/run/data
    for part in $(seq 256); do cat /run/data; done | dd of=/dev/vg/m bs=4M iflag=fullblock oflag=direct status=none'

row() {
    [ -n "$2" ] || fail "$1: nothing was measured"
    printf '%s\t%s\t%s\t%s\n' "$@"
}
took() {
    on node1 "cat /proc/uptime; { $1; } >&2 && cat /proc/uptime" |
        awk 'NR == 2 { printf "%d\n", ($1 - began) * 1000 } { began = $1 } END { exit NR != 2 }'
}
# The kernel raises an event at the end of a resync. Polling would take the emulated host's processor from it.
adds_leg='vg-tool lvconvert -y -m 1 vg/m &&
    until event=$(dmsetup info -c --noheadings -o events vg-m-real) && dmsetup status vg-m-real | grep -q " AA .* idle"; do
        dmsetup wait vg-m-real $event
    done'
dd=$(took 'dd if=/dev/vdc of=/dev/etherd/e0.1 bs=4M skip=1 seek=1 count=256 iflag=direct oflag=direct conv=fsync status=none')
row 'a rebuild of 1 GiB, against dd' "$(took "$adds_leg")" "$dd" 0.8
await node1 30 'vg-tool lvconvert -y -m 0 vg/m /dev/etherd/e0.1'
row 'pvmove of 1 GiB, against dd' "$(took 'vg-tool pvmove -q /dev/vdc')" "$dd" 0.8

# gaps COMMAND: the times between two durable writes while it runs, in rising order. The long ones are also logged.
gaps() {
    on node1 ': >/run/writer.log'
    daemon node1 writer 'records write --interval-ms 0 /dev/vg/m'
    await node1 30 'grep -q "^record " /run/writer.log'
    on node1 "$1" >&2
    stop node1 writer
    gaps_in /run/writer.log
}
gaps_in() {
    on node1 "cat $1" | awk 'NF == 3 && last && $3 - last > 400 { print $3 - last " ms, " last - first " ms after the start" >"/dev/stderr" }
        NF == 3 { if (last) print $3 - last; else first = $3; last = $3 } END { print last - first " ms in all" >"/dev/stderr" }' | sort -n
}
p99() { awk '{ gap[NR] = $1 } END { print gap[int(NR * 0.99)] }'; }
on node1 'dd if=/dev/zero of=/dev/vg/m bs=4M count=4 oflag=direct status=none'
row "a writer's longest wait during pvmove, against its limit" "$(gaps 'vg-tool pvmove -q /dev/etherd/e0.1' | tail -n 1)" 1000 1
# The throttled resync would take a quarter of an hour. After a minute and a half it is let loose, as vg-keeper(8) describes.
loosen='{ sleep 90; cp /run/writer.log /run/throttled.log; echo 200000 >/proc/sys/dev/raid/speed_limit_min; } &'
row 'the same during lvconvert -m 1 and its resync' "$(gaps "$loosen $adds_leg" | tail -n 1)" 1000 1
on node1 'dmesg | tail -n 20' >&2
await node1 30 'grep -x 200000 /proc/sys/dev/raid/speed_limit_max'
on node1 'grep "resyncs are limited" /run/vg-keeper.log'
usual=$(gaps 'until [ $(wc -l </run/writer.log) -ge 500 ]; do sleep 1; done' | p99)
row 'fsync during that resync, p99, against three times the usual' "$(gaps_in /run/throttled.log | p99)" $((3 * usual)) 1
