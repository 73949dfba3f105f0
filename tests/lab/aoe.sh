#!/bin/sh
# aoe-vblade and the tools under the kernel's own driver: every write the client was told is done
# survives the target's power cut, the exporting host and its clients see one content, a target or a
# cable that goes away for a while is only a pause, one of two networks that goes away even less, udev
# knows the disks, and our tools print what Debian's print.
# shellcheck disable=SC2016 # single quotes keep words for the shells in the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
transport=aoe
hosts_up 2 --no-xen
give_programs node1 node2
cleanup '"$LAB" exec -n --timeout 20 node2 sh -c "aoe-stat; tail -n 5 /run/*.log; dmesg | grep aoe: | tail -n 20"'

on node2 'mkdir -p /run/udev/rules.d && cat >/run/udev/rules.d/60-fivenines-aoe.rules' <"$top/scripts/dist/aoe.rules"
daemon node2 udevd udevd
await node2 20 'udevadm control --ping'
on node2 'modprobe aoe'
for tool in "aoe-interfaces eth1" aoe-interfaces aoe-discover "aoe-stat"; do
    ours=0 theirs=0
    on node2 "/opt/fivenines/$tool" >"$tmp/ours" 2>&1 || ours=$?
    on node2 "/usr/sbin/$tool" >"$tmp/theirs" 2>&1 || theirs=$?
    equal "exit status of $tool" "$ours" "$theirs"
    equal "output of $tool" "$(cat "$tmp/ours")" "$(cat "$tmp/theirs")"
done

# target PROGRAM...: run it on node1 and wait until node2's driver has the device.
target() {
    daemon node1 target "$@"
    await node2 30 'aoe-discover && test -b /dev/etherd/e0.0 && aoe-stat e0.0 | grep -q up'
}

# One content: a block read over AoE before the exporting host changes it through device-mapper.
target aoe-vblade 0 0 eth1 /dev/vdc
for tool in aoe-stat "aoe-stat e0.0" "aoe-stat nothing"; do
    ours=0 theirs=0
    on node2 "/opt/fivenines/$tool" >"$tmp/ours" 2>&1 || ours=$?
    on node2 "/usr/sbin/$tool" >"$tmp/theirs" 2>&1 || theirs=$?
    equal "exit status of $tool" "$ours" "$theirs"
    equal "output of $tool" "$(cat "$tmp/ours")" "$(cat "$tmp/theirs")"
done

# To udev the disk has the name it gives itself, and so has a partition; the first sector is a table of one.
on node2 '{ head -c 446 /dev/zero; printf "\0\0\0\0\203\0\0\0\1\0\0\0\0\200\0\0"; head -c 48 /dev/zero; printf "\125\252"; } >/dev/etherd/e0.0 &&
    blockdev --rereadpt /dev/etherd/e0.0 && udevadm settle'
on node2 'mkfs.ext4 -q -O ^has_journal -U 11111111-2222-3333-4444-555555555555 /dev/etherd/e0.0p1 &&
    udevadm trigger -w /dev/etherd/e0.0p1 && test /dev/disk/by-uuid/11111111-2222-3333-4444-555555555555 -ef /dev/etherd/e0.0p1'
on node2 'set -e; wipefs -q -a /dev/etherd/e0.0p1; mdadm -q --create /dev/md9 --run -l 1 -n 2 -e 1.2 /dev/etherd/e0.0p1 missing; mdadm -q --stop /dev/md9
    udevadm trigger -w /dev/etherd/e0.0p1; udevadm info /dev/etherd/e0.0p1' >"$tmp/out"
! grep 'by-uuid\|ID_FS_TYPE' "$tmp/out" || fail "other rules would start a guest's array"
equal "groups and modes" "$(on node2 'cd /dev/etherd && stat -c "%n %G %a" discover err e0.0 e0.0p1' | tr '\n' ' ')" \
    "discover disk 220 err disk 440 e0.0 disk 660 e0.0p1 disk 660 "
on node2 'cd /dev/disk/by-id && for name in aoe-*; do echo "$name $(readlink $name)"; done' >"$tmp/names"
name=$(sed -n 's, ../../etherd/e0.0$,,p' "$tmp/names")
equal "names" "$(cat "$tmp/names")" "${name:-aoe-something} ../../etherd/e0.0
$name-part1 ../../etherd/e0.0p1"
on node2 'dd if=/dev/zero of=/dev/etherd/e0.0 bs=512 count=1 status=none; blockdev --rereadpt /dev/etherd/e0.0'

on node1 'echo "0 2048 linear /dev/vdc 0" | dmsetup create window'
put() { on "$1" "printf %s $3 | dd of=$2 bs=4096 conv=sync,notrunc oflag=direct status=none"; }
get() { on "$1" "dd if=$2 bs=4096 count=1 iflag=direct status=none | head -c 5"; }
put node1 /dev/mapper/window first
equal "read over AoE" "$(get node2 /dev/etherd/e0.0)" first
put node1 /dev/mapper/window again
equal "read over AoE after a local change" "$(get node2 /dev/etherd/e0.0)" again
put node2 /dev/etherd/e0.0 third
equal "read locally after a change over AoE" "$(get node1 /dev/mapper/window)" third
on node1 'dmsetup remove window'

# A pause, not an error: the target killed and started again, then the cable pulled, under load.
on node2 'rm -f /run/load; setsid sh -c "dd if=/dev/zero of=/dev/etherd/e0.0 bs=4096 count=400 oflag=direct status=none && echo fine >/run/load || echo broken >/run/load" >/dev/null 2>&1 </dev/null &'
stop node1 target KILL
daemon node1 target aoe-vblade 0 0 eth1 /dev/vdc
"$LAB" cut node1 eth1
"$LAB" join node1 eth1
await node2 120 'test -s /run/load'
equal "writes across a restart and a pulled cable" "$(on node2 'cat /run/load')" fine
on node1 "kill -0 \$(cat /run/target.pid)" || fail "the target did not survive the pulled cable"

# One target on two networks, and one of them is cut under load: the driver goes on by the other. So long
# as it may take with the module's options, and with aoe-warm, which they count on.
on node2 "aoe-interfaces xenbr0 eth1; echo $(sed -n 's/^options aoe aoe_deadsecs=//p' "$top/scripts/dist/aoe.conf") >/sys/module/aoe/parameters/aoe_deadsecs"
daemon node1 both aoe-vblade 0 1 xenbr0,eth1 /dev/vdb
await node2 30 'aoe-discover; aoe-stat "e0\.1 " | grep -E " (eth1,xenbr0|xenbr0,eth1) .* up "'
on node2 'mountpoint -q /sys/kernel/debug || mount -t debugfs debugfs /sys/kernel/debug'
daemon node2 warm aoe-warm e0.1
await node2 60 'grep -q "e0.1: round trip" /run/warm.log'
daemon node2 writer "sh -c 'until test -e /run/enough; do
    dd if=/dev/zero of=/dev/etherd/e0.1 bs=4096 count=64 oflag=direct status=none || exit; echo written; done; echo fine'"
# goes_on: two rounds more are written.
goes_on() {
    rounds=$(on node2 'grep -c written /run/writer.log || :')
    await node2 60 "test \$(grep -c written /run/writer.log) -ge $((rounds + 2)) || ! kill -0 \$(cat /run/writer.pid)"
}
goes_on
"$LAB" cut node1 eth1
began=$(date +%s)
goes_on
echo "one of two networks is cut: writes went on after $(($(date +%s) - began)) s at most"
"$LAB" join node1 eth1
on node2 'touch /run/enough'
await node2 60 '! kill -0 $(cat /run/writer.pid)'
equal "writes with one of two networks" "$(on node2 'tail -n 1 /run/writer.log')" fine
stop node2 warm
on node2 'aoe-interfaces eth1; echo 180 >/sys/module/aoe/parameters/aoe_deadsecs'

# What the client was told is done is on the disk after a power cut: records in a file system over
# the kernel's driver, each durable for the client before it is reported.
on node2 'mkfs.ext4 -q -F /dev/etherd/e0.0 && mkdir -p /run/fs && mount /dev/etherd/e0.0 /run/fs'
daemon node2 records 'records write /run/fs/records --interval-ms 0'
await node2 120 "grep -q '^record 300 ' /run/records.log"
"$LAB" kill node1
acknowledged=$(on node2 "sed -n 's/^record \([0-9]*\) .*/\1/p' /run/records.log | tail -n 1")
[ "$acknowledged" -ge 300 ] || fail "only $acknowledged records were acknowledged"
"$LAB" start node1
on node1 "mkdir -p /run/fs && mount /dev/vdc /run/fs && records check /run/fs/records --upto $acknowledged"
