#!/bin/sh
# NVMe/TCP on three hosts with real kernels and without Xen, and volumes of terabytes. vdd is an SSD.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
shut_out
reconnected
other_writer
late_answer
strangers
killed
last_copy
paused_resync
terabytes
long_zeros
long_requests
md_array
discards
large_sectors
END

setup() { flawed_hosts --disk 2100G; }

# node2's disk has no extent in its last megabyte.
page=$((191 << 8))
writes_page() { on "$1" "[ -b /dev/etherd/e0.2 ] && echo $2 | dd of=/dev/etherd/e0.2 bs=4k seek=$page oflag=direct conv=sync status=none"; }
page_on_disk() { on node2 'sync /dev/vdc' && dd if="$LAB_DIR/node2/vdc.img" bs=4k skip=$page count=1 status=none | tr -d '\0'; }
writes_under_way() { on node2 'cat /sys/block/vdc/inflight' | awk '{ print $2 }'; }
# a_late_write WORD: node1's write takes ten seconds in node2's disk. Later ones are quick.
a_late_write() {
    sees node1 e0.2
    echo 10000 >"$(flaws node2)/slow"
    start late writes_page node1 "$1"
    on node2 'timeout 20 sh -c "while grep -q \" 0$\" /sys/block/vdc/inflight; do :; done"'
    rm "$(flaws node2)/slow"
}
sees() { await "$1" 30 "aoe-stat $2"; }
connection() { on "$1" 'cat /sys/block/nvme*/device/subsysnqn' | sort -u | grep -F ":$2+"; }
controller() { dirname "$(on node1 "grep -lF $(connection node1 e0.2) /sys/class/nvme/*/subsysnqn")"; }
breaks() { on node1 'ss -tK dst 10.0.0.2:4420 >/dev/null; while aoe-stat e0.2 >/dev/null; do :; done'; }
asks() {
    equal "the answer to $2" "$(echo "{\"request\":$2}" | on "$1" 'socat -t 60 - UNIX:/run/aoe-vblade/nvme.sock')" '{"answer":"done"}'
}

shut_out() {
    a_late_write shut
    third=$(connection node3 e0.2)
    equal 'writes under way' "$(writes_under_way)" 1
    asks node2 '"deny","export":"e0.2","mac":"node1"'
    equal 'writes under way after the answer' "$(writes_under_way)" 0
    await node1 10 'grep "node1 is denied" /run/target.log'
    ! writes_page node1 again || fail 'it still writes'
    equal "another host's connection" "$(connection node3 e0.2)" "$third"
    asks node2 '"admit","export":"e0.2","mac":"node1"'
    sees node1 e0.2
}

is_idle() { [ "$(writes_under_way)" = 0 ]; }
reconnected() {
    a_late_write old
    breaks
    equal 'writes under way' "$(writes_under_way)" 1
    wait_for 30 writes_page node1 new
    wait_for 10 is_idle
    equal 'the disk' "$(page_on_disk)" new
    # Not even a reset by hand makes the kernel connect again. Linux 6.1 keeps that controller, without its disk.
    former=$(connection node1 e0.2)
    on node1 "echo 1 >$(controller)/reset_controller" || :
    await node1 30 "! grep -F $former /sys/block/nvme*/device/subsysnqn && aoe-stat e0.2"
}

# node1 never asks for a new connection. node3 settles as each activation does.
other_writer() {
    on node1 'kill -STOP $(cat /run/target.pid)'
    a_late_write old
    breaks
    asks node3 '"settle","export":"e0.2"'
    writes_page node3 third
    on node1 'kill -CONT $(cat /run/target.pid)'
    wait_for 10 is_idle
    equal 'the disk' "$(page_on_disk)" third
    sees node1 e0.2
}

# node1 is a member whose kernel uses the disk. Only its daemons are late.
late_answer() {
    before=$(connection node1 e0.2)
    on node1 'kill -STOP $(cat /run/target.pid)'
    echo 'its vg-keeper answers for a daemon that hangs'
    asks node3 '"settle","export":"e0.2"'
    ! on node2 'grep "node1: is a member that answers late" /run/target.log' || fail 'the start has waited for the daemon'
    equal 'the connection' "$(connection node1 e0.2)" "$before"

    echo 'without any answer the start waits'
    on node1 'kill -STOP $(cat /run/vg-keeper.pid)'
    start settle asks node3 '"settle","export":"e0.2"'
    settle=$pid
    await node2 30 'grep "node1: is a member that answers late" /run/target.log'
    writes_page node1 busy
    kill -0 "$settle" || fail 'nobody has waited for the answer'
    on node1 'kill -CONT $(cat /run/target.pid /run/vg-keeper.pid)'
    wait "$settle" || fail "the wait for late writes: $(cat "$tmp/settle")"
    equal 'the connection' "$(connection node1 e0.2)" "$before"
}

strangers() {
    fails 124 "$LAB" net timeout 2 bash -c ': </dev/tcp/10.0.0.2/4420'
    # A member knows all that another one has used.
    options=$(on node1 "cd $(controller)"'
        echo nqn=$(cat subsysnqn),hostnqn=$(cat hostnqn),hostid=$(cat hostid)')
    ! on node3 "echo transport=tcp,traddr=10.0.0.2,trsvcid=4420,$options >/dev/nvme-fabrics" || fail 'a ticket was used twice'
    on node2 'dmesg | grep "not allowed"'
    [ "${LAB_DEBIAN:-13}" = 12 ] || on node2 'dmesg | grep -m 1 "with DH-HMAC-CHAP"'
}

killed() {
    before=$(connection node1 e0.2 && connection node2 e0.1)
    stop node2 target KILL
    writes_page node1 unserved
    on node2 'timeout 10 aoe-vblade 0 2 eth1 /dev/vdc 2>&1 | grep "exported over NVMe"'
    daemon node2 target nvme-disks
    await node2 10 'nvme-disks --list | grep node1'
    asks node1 '"settle","export":"e0.2"'
    equal 'the connections' "$(connection node1 e0.2 && connection node2 e0.1)" "$before"
}

last_copy() {
    a_volume single node3
    a_volume other node2
    a_guest lone single
    a_guest bystander other
    await node1 30 'cluster-stat keys xen/copies/lone | grep e0.3'
    "$LAB" kill node3
    await node1 30 'dmsetup table vg-single-path | grep error'
    start flush on node1 'sync /dev/vg/single'
    flush=$pid
    all_hosts_run
    ! wait "$flush" || fail 'a flush has succeeded without its disk'
    equal 'the guests' "$(on node1 'xl list' | grep -o '^lone\|^bystander')" bystander
    on node1 'xen-domctl create lone'
    reads_pattern single
    on node1 'xen-domctl destroy lone && xen-domctl destroy bystander'
    is_removed single other
}

reached() { on "$1" 'dmsetup status vg-long-real' | awk '$8 == "recover" { print $7 + 0 }'; }
has_reached() { [ "$(reached "$1")" -ge "$2" ]; }
# A rebuild is handed over as in a migration, and then gets a new table. The volume is written before and behind it.
paused_resync() {
    resyncs_take 2000
    on node1 'vg-tool lvcreate -qq -y -n long -L 120M vg /dev/vdc; vg-tool lvchange --gate vg/long
        for part in $(seq 10); do zcat /var/pattern.gz; done | dd of=/dev/vg/long bs=1M iflag=fullblock oflag=direct status=none
        vg-tool lvconvert -y -m 1 vg/long /dev/etherd/e0.2'
    marks() { on "$1" "for at in $2 $((30000 + $2)); do"' echo $at | dd of=/dev/vg/long bs=4k seek=$at conv=sync,fsync oflag=direct status=none; done'; }
    wait_for 30 has_reached node1 65536
    marks node1 1
    vg lvchange --park vg/long
    on node3 'vg-tool lvchange -aey vg/long'
    wait_for 1 has_reached node3 65536
    marks node3 2
    on node3 'vg-tool lvchange --maxrecoveryrate 2100 vg/long'
    wait_for 1 has_reached node3 65536
    vg lvchange -an vg/long
    resyncs_take 200000
    has_legs long node1 node2
    on node3 'vg-tool lvchange -an vg/long'
    equal 'the new leg' "$(bytes_on node2 long | cksum)" "$(bytes_on node1 long | cksum)"
    is_removed long
}

# a_second_group DISK: the group more, on that disk of node1 and of node2.
a_second_group() {
    for number in 1 2; do on node$number "echo 1 $number eth1 $1 >>/etc/cluster/exports; kill -HUP \$(cat /run/target.pid)"; done
    for pair in 1:2 2:1 3:1 3:2; do sees "node${pair%:*}" "e1.${pair#*:}"; done
    vg vgcreate -y more "$1" /dev/etherd/e1.2
}
without_second_group() {
    legs_in_sync_are_equal
    vg vgremove -qq -y -f more
    vg pvremove -qq "$1" /dev/etherd/e1.2
    for host in node1 node2; do
        await $host 10 '! ls /var/lib/aoe-vblade/e1.*'
        on $host 'sed -i /^1/d /etc/cluster/exports; kill -HUP $(cat /run/target.pid)'
    done
    for host in $hosts; do await "$host" 10 '! aoe-stat e1'; done
}
# samples HOST: the bytes other than zero in some megabytes of its SSD.
sampled='6 4097 524289 1048579'
samples() { on "$1" "for at in $sampled; do"' dd if=/dev/vdd bs=1M skip=$at count=1 iflag=direct status=none; done' | tr -d '\0' | wc -c; }

terabytes() {
    a_second_group /dev/vdd
    for host in node1 node2; do
        on $host "for at in $sampled; do"' echo secret | dd of=/dev/vdd bs=1M seek=$at conv=sync,fsync oflag=direct status=none; done'
        equal "old bytes on $host" "$(samples $host)" 28
    done
    began=$(date +%s%3N)
    vg lvcreate -m 1 -L 1T -n large more
    took=$(($(date +%s%3N) - began))
    echo "    a terabyte of zeros after $took ms"
    equal 'old bytes' "$(samples node1) $(samples node2)" '0 0'
    [ $took -lt 10000 ] || fail 'that is ten seconds or more'
    on node1 'dmsetup status more-large-real' | grep ' AA 2147483648/2147483648 idle'
    vg lvremove -y more/large
    began=$(date +%s)
    vg lvcreate -m 1 -L 2T -n large more
    on node1 'dmsetup status more-large-real' | grep ' AA 4294967296/4294967296 idle'
    echo "    whole after $(($(date +%s) - began)) s"
    [ $(($(date +%s) - began)) -le 60 ] || fail 'that is more than a minute'
    on node2 'grep -m 1 erase-from /run/vg-keeper.log'
    vg lvchange -an more/large
    on node3 'vg-tool lvchange -aey more/large; dmsetup status more-large-real; vg-tool lvchange -an more/large' | grep ' AA .* idle'
    without_second_group /dev/vdd
}

# strews HOST, strewn HOST: puts old bytes all over the first 8 GiB of its SSD, and counts those that are left.
strews() { on "$1" 'for at in $(seq 105 400 8100); do echo old | dd of=/dev/vdd bs=4k seek=$((at << 8)) conv=sync oflag=direct status=none; done'; }
strewn() { on "$1" 'for at in $(seq 105 400 8100); do dd if=/dev/vdd bs=4k skip=$((at << 8)) count=1 iflag=direct status=none; done' | grep -ac old || :; }
long_zeros() {
    a_second_group /dev/vdd
    strews node2
    on node2 'kill -STOP $(cat /run/vg-keeper.pid)'
    vg lvcreate -m 1 -L 8G -n crossed more 2>"$tmp/err"
    on node2 'kill -CONT $(cat /run/vg-keeper.pid)'
    says 'the zeros cross the network'
    equal 'old bytes in a new volume' "$(strewn node2)" 0
    legs_in_sync_are_equal
    on node1 'vg-tool lvremove -qq -y more/crossed; vg-tool lvcreate -qq -y --no-erase -L 8G -n plain more /dev/etherd/e1.2'
    strews node2
    # busybox's cannot zero.
    "$LAB" push node1 "$(command -v blkdiscard)" /run/
    on node1 "/run/blkdiscard -f -z -o $((60 << 20)) -l $((48 << 20)) /dev/more/plain"
    equal "old bytes after an admin's zeros" "$(strewn node2)" 19
    on node1 'blkdiscard /dev/more/plain'
    equal 'old bytes after a discard' "$(strewn node2)" 0
    without_second_group /dev/vdd
}

# The disk's optimal size is 32 MiB, as that of many USB bridges.
long_requests() {
    on node2 'dmsetup create wide --table "0 131072 striped 2 32768 /dev/vdd 1048576 /dev/vdd 2097152"'
    also_exports node2 2 2 /dev/mapper/wide
    sees node1 e2.2
    equal 'what is read' "$(on node1 'zcat /var/pattern.gz | dd of=/dev/etherd/e2.2 bs=12M iflag=fullblock oflag=direct status=none &&
        dd if=/dev/etherd/e2.2 bs=12M count=1 iflag=direct status=none | cksum')" "$(cksum <"$tmp/pattern")"
    ends_export node2 2 2
    await node2 10 'dmsetup remove wide'
    for host in $hosts; do await "$host" 10 '! aoe-stat e2'; done
}

# An md array has a cache only if one of its disks has.
md_array() {
    on node2 'mdadm --quiet --create /dev/md3 --run --level=1 --raid-devices=2 --bitmap=none --metadata=1.2 /dev/vdb missing'
    also_exports node2 2 2 /dev/md3
    sees node1 e2.2
    for pair in through:false back:true; do
        on node2 "echo write ${pair%:*} >/sys/block/vdb/cache_type"
        equal "a cache with write ${pair%:*}" "$(echo '{"request":"exports"}' | on node2 'socat -t 60 - UNIX:/run/aoe-vblade/nvme.sock' |
            jq '.exports[] | select(.export == "e2.2") | .write_back')" "${pair#*:}"
    done
    ends_export node2 2 2
    await node2 10 'mdadm --quiet --stop /dev/md3 && mdadm --zero-superblock /dev/vdb'
    for host in $hosts; do await "$host" 10 '! aoe-stat e2'; done
}

# The volume's data begin at megabyte 5 of each disk.
discards() {
    a_second_group /dev/vdd
    on node1 'set -e; vg-tool lvcreate -qq --erase -m 1 -L 12M -n trim more; vg-tool lvchange -an more/trim
        printf "name = \"trim\"\nkernel = \"/boot/vmlinuz-xenU\"\nmemory = 64\ndisk = [\"phy:more/trim,xvda,w\"]\n" >/etc/xen/trim.cfg
        xen-domctl create trim; zcat /var/pattern.gz | dd of=/dev/more/trim bs=1M iflag=fullblock oflag=direct status=none'
    equal 'written bytes' "$(samples node1) $(samples node2)" '1048576 1048576'
    on node1 'blkdiscard -l 4194304 /dev/more/trim'
    equal 'bytes after the discard' "$(samples node1) $(samples node2)" '0 0'
    on node1 'xen-domctl scrub trim && xen-domctl destroy trim'
    without_second_group /dev/vdd
}

large_sectors() {
    for host in node1 node2; do on $host 'modprobe loop; $(which losetup) --sector-size 4096 --direct-io=on /dev/loop7 /dev/vdb
        mkdir -p /etc/lvm; echo "devices { filter = [ \"r|/dev/vdb|\" ] }" >/etc/lvm/lvmlocal.conf'; done
    a_second_group /dev/loop7
    on node3 'set -e; vg-tool lvcreate -qq --erase -m 1 -L 12M -n wide more; [ $(blockdev --getss /dev/more/wide) = 4096 ]'
    asks node2 '"deny","export":"e1.2","mac":"node3"'
    on node3 'dd of=/dev/more/wide bs=1M iflag=fullblock oflag=direct conv=fsync status=none' <"$tmp/pattern"
    asks node2 '"admit","export":"e1.2","mac":"node3"'
    await node3 60 'dmsetup status more-wide-real | grep " AA .* idle" && vg-tool lvchange -an more/wide'
    for host in node1 node2; do cmp -n $((12 << 20)) "$LAB_DIR/$host/vdb.img" "$tmp/pattern" $((5 << 20)); done
    without_second_group /dev/loop7
}

run_steps
