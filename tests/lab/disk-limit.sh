#!/bin/sh
# The guest flood writes as fast as it can, beside the quiet guest web. A limit gives web its speed back, and follows flood
# through a reboot, a new disk and a move. It also holds for an HVM guest's emulated disk. The README's cluster, with Xen.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
flood
limit flood
reboot limit
new_disk limit
move limit
emulated setup
END

setup() {
    hosts_up 2
    cleanup clues
    a_kept_domain
}

# latencies COUNT: the milliseconds of that many durable writes of web, which rests for 200 between two.
latencies() {
    first=$(($(reports) + 2))
    wait_for 60 has_reports $((first + $1))
    awk -v first="$first" 'NR > first { print $2 - at - 200 } { at = $2 }' "$tmp/client" | head -n "$1"
}
# side_by_side: sets alone and beside to the medians of 60 writes, while flood is paused and while it runs. They take
# turns, because this machine's speed changes by more than the effect within a minute.
side_by_side() {
    rm -f "$tmp/pause.ms" "$tmp/unpause.ms"
    for _ in 1 2 3 4 5 6; do
        for verb in pause unpause; do on node1 "xl $verb flood" && latencies 10 >>"$tmp/$verb.ms"; done
    done
    alone=$(sort -n "$tmp/pause.ms" | sed -n 30p) beside=$(sort -n "$tmp/unpause.ms" | sed -n 30p)
    echo "    a durable write of web takes $alone ms alone, and $beside ms beside flood"
}
# written HOST [DISK [SECONDS]]: the KiB that flood writes in a second there, measured over 15 s by default.
written() {
    on "$1" "counter=/sys/devices/vbd-\$(xl domid flood)-${2:-51728}/statistics/wr_sect seconds=${3:-15}"'
        for look in 1 2; do echo $(cut -d " " -f 1 /proc/uptime) $(cat $counter); [ $look = 2 ] || sleep $seconds; done' |
        awk 'NR == 2 { printf "%d\n", ($2 - sectors) / 2 / ($1 - time) } { time = $1; sectors = $2 }'
}
writes() { await "$1" 90 "[ \$(cat /sys/devices/vbd-\$(xl domid flood)-${2:-51728}/statistics/wr_sect) -gt 2048 ]"; }
is_near() { [ $((rate >= $1 * 4 / 5 && rate <= $1 * 6 / 5)) = 1 ] || fail "$rate is not within a fifth of $1"; }
# keeps_limit HOST [DISK]
keeps_limit() {
    writes "$@"
    rate=$(written "$@")
    echo "    flood writes $rate KiB a second, with a limit of $limit"
    is_near "$limit"
}
finding() { ask cluster-stat --check --json | jq -e ".findings[] | select(.cause == \"$1\")"; }
has_no_finding() { ! finding "$1"; }

flood() {
    a_raid flood 32 && a_raid data 32
    on node1 'vg-tool lvcreate -n half -L 32M vg && /usr/lib/fivenines/make-guest /dev/vg/flood /dev/vg/half &&
        mdadm --zero-superblock /dev/vg/flood && vg-tool lvremove -y vg/half && mount -t ext4 /dev/vg/flood /mnt &&
        cat >/mnt/etc/rc && umount /mnt && vg-tool lvchange -an vg/flood vg/data' <<'END'
#!/bin/sh
PATH=/bin
while :; do
    if [ -b /dev/xvdc ]; then disk=xvdc; else disk=xvdb; fi
    for first in 0 32 64 96; do dd if=/dev/zero of=/dev/$disk bs=256k seek=$first count=32 oflag=direct status=none & done
    wait
done
END
    on node1 'cat >/root/flood; xen-domctl enroll --best-effort --prefer node1 /root/flood' <<END
name = "flood"
kernel = "/boot/vmlinuz-xenU"
ramdisk = "/boot/initrd.img-xenU"
memory = 128
disk = [ 'phy:vg/flood,sda1,w', 'phy:vg/data,xvdb,w' ]
root = "/dev/xvda1 rw"
extra = "$guest_arguments"
END
    writes node1
    free=$(written node1)
    echo "    flood writes $free KiB a second"
    side_by_side
    [ "$beside" -ge $((3 * alone)) ] || fail 'the flood is too weak to show anything'
    equal 'the busiest guest' "$(on node2 'xen-domctl load' | tee "$tmp/load.log" | awk 'NR == 2 { print $1, $2 }')" 'flood node1'
    cat "$tmp/load.log"
}

limit() {
    limit=$((free / 10))
    on node2 "xen-domctl set flood --disk-rate ${limit}k"
    echo '    these hosts have not mounted cgroups'
    wait_for 30 finding 'unlimited node1'
    for host in node1 node2; do on $host "$(finding 'unlimited node1' | jq -r '.command | sub("^on node1: "; "")')"; done
    wait_for 30 has_no_finding 'unlimited node1'
    keeps_limit node1
    side_by_side
    [ "$beside" -le $((alone * 3 / 2)) ] || fail 'it adds more than a half'
    equal 'its seconds of waiting for a disk' \
        "$(ask cluster-stat availability --json | jq -s 'map(select(.domain == "flood").away.storage // 0) | max')" 0
    on node1 'cluster-stat --metrics /run/metrics; cat /run/metrics' | grep -q "disk_limit_bytes_per_second{domain=\"flood\"} $((limit << 10))" || fail 'no metric'
}

reboot() {
    former=$(on node1 'xl domid flood')
    on node1 'xen-domctl reboot flood'
    await node1 60 "[ \$(xl domid flood) != $former ]"
    keeps_limit node1
}

new_disk() {
    on node1 'xen-domctl set flood --new-disk xvdc=32m'
    keeps_limit node1 51744
    disk=51744
}

# The first round of the copy takes longer than the measurement.
move() {
    start migrate.log on node1 'xen-domctl migrate flood node2'
    moving=$pid
    await node2 30 'xl list | grep flood--incoming'
    rate=$(written node1 "${disk-}" 4)
    echo "    while its memory is copied, flood writes $rate KiB a second"
    [ "$rate" -le $((2 * limit)) ] || fail "the migration has lifted its limit of $limit"
    wait "$moving" || fail "$(cat "$tmp/migrate.log")"
    keeps_limit node2 "${disk-}"
    await node1 30 '! ls -d /sys/fs/cgroup/fivenines/*/'
    on node2 'xen-domctl set flood --reset disk-rate'
    rate=$(written node2 "${disk-}")
    [ "$rate" -gt $((3 * limit)) ] || fail "without its limit it writes only $rate KiB a second"
    on node2 'xen-domctl destroy flood'
}

# read_from_dos: the KiB that are read from that volume in a second, measured over 30 s.
read_from_dos() {
    "$LAB" exec --timeout 90 node1 sh -c 'for look in 1 2; do echo $(cut -d " " -f 1 /proc/uptime) $(cat /sys/block/dm-$(dmsetup info -co minor --noheadings vg-dos)/stat)
        [ $look = 2 ] || sleep 30; done' | awk 'NR == 2 { printf "%d\n", ($4 - sectors) / 2 / ($1 - time) } { time = $1; sectors = $4 }'
}
# The guest is a boot sector that reads its disk through the BIOS, 32 KiB at each tick of the timer. So qemu makes each
# request. One that never halts has frozen the emulated host.
emulated() {
    for host in node1 node2; do
        on $host 'tar -C / -x; grep -q cgroup2 /proc/mounts || mount -t cgroup2 none /sys/fs/cgroup' <"$("$top/tests/lab/image/extra" hvm)/tools.tar"
    done
    a_raid dos 64
    {
        printf '\061\300\216\330\276\024\174\264\102\315\023\146\203\006\034\174\100\364\353\360\020\0\100\0\0\0\0\020'
        head -c 482 /dev/zero && printf '\125\252'
    } | on node1 'dd of=/dev/vg/dos conv=fsync status=none && vg-tool lvchange -an vg/dos'
    on node1 'cat >/root/dos; xen-domctl enroll --best-effort --prefer node1 --disk-rate 64k /root/dos' <<'END'
name = "dos"
type = "hvm"
memory = 32
disk = [ 'phy:vg/dos,hda,w' ]
hdtype = "ahci"
vga = "none"
vnc = 0
END
    await node1 90 'grep "rbytes=[0-9]\{7\}" /sys/fs/cgroup/fivenines/$(xl domid dos)/io.stat'
    rate=$(read_from_dos)
    on node1 'xen-domctl set dos --reset disk-rate'
    free=$(read_from_dos)
    echo "    qemu reads $rate KiB a second with a limit of 64, and $free without"
    is_near 64
    [ "$free" -gt 192 ] || fail 'the guest is too slow to show anything'
    on node1 'xen-domctl destroy dos'
}

run_steps
on node1 'for guest in $(xen-domctl list --cluster | grep -ow -e ^flood -e ^web); do xen-domctl destroy $guest; done'
