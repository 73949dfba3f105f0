#!/bin/sh
# A stock Linux guest, with a journal and md's defaults, survives its moves.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
# The subject is flushes: those of the guest's md, and those that AoE does not carry.
transport=aoe mirror=md
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
$(printf '%s\n' setup held_move held_save busy ten_moves ten_more queues declared cache)
END

setup() {
    hosts_up 2 --disk 512M --disk 512M --disk 512M
    cleanup clues
    start client "$LAB" net "$lab_bin/records" listen 192.168.100.254:9999
    give_programs node1 node2
    a_cluster node1 node2
    a_mirror_group
    # Nothing but the guest writes to the disks of this striped volume, so nothing else flushes them.
    on node1 'lvm vgcreate wide /dev/vdb /dev/vdd && lvm lvcreate -an -Zn -i 2 -L 64M -n data wide && vg-tool vgchange -cy wide'
    daemon node1 vdb aoe-vblade 0 2 eth1 /dev/vdb
    daemon node1 vdd aoe-vblade 0 3 eth1 /dev/vdd
    await node2 30 'aoe-discover && aoe-stat e0.2 && aoe-stat e0.3'
    for host in node1 node2; do
        daemon "$host" receive xen-domctl receive
    done
    boots
}

# boots [LINE]: starts the guest, with one more line in its file.
boots() {
    domain_file xenU "'phy:wide/data,xvdb,w'" "${1-}" | on "$here" 'cat >/root/web && xen-domctl create /root/web'
    goes_on
    mark
}
# moved: what follows a move. The guest has not crashed, and goes on with its records.
moved() {
    set -- "$other" "$here"
    here=$1 other=$2
    runs_on
}
moves() {
    on "$here" "xen-domctl migrate --live web $other" 2>"$tmp/err" || fail "$(cat "$tmp/err")"
    tail -n 1 "$tmp/err"
}
retries() { grep -c 'in the middle of a flush, and runs on' "$tmp/err" || :; }

# delay MILLISECONDS: the first half of the mirror takes that long for a write, and no time for a flush. What the former
# table has held is written at once.
delay() {
    echo "dmsetup load vg-m0 --table \"0 65536 delay \$place 0 \$place $1 \$place 0\" && dmsetup resume --nolockfs vg-m0"
}
# holds_a_write COMMAND: runs the command so that it suspends the guest between the two flushes of a write. Some seconds
# after the guest's last record md writes its bitmap in that way, and no process waits for it.
holds_a_write() {
    # Linux does not suspend while a process or a thread of ext4 waits for the disk, so none may write after the sync.
    # shellcheck disable=SC2016 # for the guest's shell
    in_guest 'while ps | grep -q "[e]xt4lazyinit"; do sleep 1; done
        killall -STOP records
        until grep -q stopped /proc/$(pidof records)/status; do :; done
        sync'
    on "$here" "place=\$(dmsetup table vg-m0 | cut -d ' ' -f 4,5)
        $(delay 600000)
        timeout 60 sh -c 'until dmsetup status vg-m0 | grep -q \"delay 0 [1-9]\"; do sleep 1; done' || exit
        $1 &
        until xl list web | grep -q -e ' ---ss- ' -e ' --p--- '; do kill -0 \$! || exit; sleep 1; done
        $(delay 0)
        wait \$!" 2>"$tmp/err" || fail "$(cat "$tmp/err" && in_guest 'dmesg | grep -A 25 Freezing')"
    cat "$tmp/err"
}

held_move() {
    holds_a_write "xen-domctl migrate --live web $other"
    in_guest 'killall -CONT records'
    moved
    [ "$(retries)" -gt 0 ] || fail 'the write was not under way'
}
held_save() {
    holds_a_write 'xen-domctl save web /var/tmp/web'
    on "$here" 'xen-domctl restore /var/tmp/web'
    in_guest 'killall -CONT records'
    runs_on
    [ "$(retries)" -gt 0 ] || fail 'the write was not under way'
}
# A guest that has plain writes under way at all times moves too.
busy() {
    in_guest '(exec 3>/dev/xvdb; while [ ! -e /dev/enough ]; do dd if=/dev/zero of=/dev/xvdb bs=64k count=1000; done) >/dev/null 2>&1 </dev/null & :'
    moves
    in_guest ': >/dev/enough; killall dd'
    moved
}
ten_moves() {
    again=0
    for _ in $(seq 10); do
        moves
        moved
        again=$((again + $(retries)))
    done
    echo "10 moves, and $again that were called off"
}
# About one try in ten meets a flush.
ten_more() { ten_moves; }
# Two readers compare random bytes on the second disk with their copy in memory, again and again.
begins_to_read() {
    in_guest 'head -c 1048576 /dev/urandom >/dev/data; dd if=/dev/data of=/dev/xvdb bs=64k conv=fsync status=none
        for _ in 1 2; do
            while :; do dd if=/dev/xvdb bs=64k count=16 iflag=direct status=none | cmp - /dev/data && echo same; done >>/dev/reads 2>&1 </dev/null &
        done'
    wait_for 60 has_reads 2
}
reads() { in_guest 'wc -l </dev/reads'; }
has_reads() { [ "$(reads)" -ge "$1" ]; }
has_read_right() {
    wait_for 60 has_reads $(($(reads) + 4))
    equal 'its direct reads' "$(in_guest 'sort -u /dev/reads')" same
}
# The guest keeps its two queues on a host that offers one, and its one queue on a host that offers two.
queues() {
    for had in 2 1; do
        on "$here" "xen-domctl destroy web; echo $had >/sys/module/xen_blkback/parameters/max_queues"
        on "$other" "echo $((3 - had)) >/sys/module/xen_blkback/parameters/max_queues"
        boots 'vcpus = 2'
        begins_to_read
        moves
        moved
        has_read_right
        equal 'queues after a move' "$(in_guest 'ls /sys/block/xvda1/mq | wc -l')" "$had"
    done
    on "$here" 'xen-domctl save web /var/tmp/web && xen-domctl restore /var/tmp/web'
    runs_on
    equal 'queues after a restore' "$(in_guest 'ls /sys/block/xvda1/mq | wc -l')" 1
}
# A guest that is declared not to be Linux moves at the first try. This one is Linux, and may not survive that.
declared() {
    on "$here" 'xen-domctl destroy web'
    boots 'guest_os = "other"'
    holds_a_write "xen-domctl migrate --live web $other"
    equal 'tries that were called off' "$(retries)" 0
    on "$other" 'xen-domctl destroy web'
    boots
}
# A write is in the cache of node1's disks when the guest leaves, and the guest flushes it on node2. Then node1 loses its power.
cache() {
    on "$here" 'xen-domctl destroy web'
    here=node2 other=node1
    boots
    equal 'the striped volume over AoE' "$(in_guest 'cat /sys/block/xvdb/queue/write_cache')" 'write back'
    moves
    moved
    written=$(in_guest 'dd if=/dev/urandom of=/dev/data bs=64k count=8 2>/dev/null; dd if=/dev/data of=/dev/xvdb bs=64k oflag=direct 2>/dev/null; md5sum </dev/data')
    moves
    moved
    equal 'what the guest reads' "$(in_guest 'sync /dev/xvdb; dd if=/dev/xvdb bs=64k count=8 iflag=direct 2>/dev/null | md5sum')" "$written"
    "$LAB" kill node1
    "$LAB" start node1
    table='0 131072 striped 2 128 /dev/vdb 2048 /dev/vdd 2048'
    equal 'what the disks have' "$(on node1 "dmsetup create data --table '$table' && head -c 524288 /dev/mapper/data | md5sum")" "$written"
}

run_steps
