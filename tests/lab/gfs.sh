#!/bin/sh
# GFS2 on two hosts, over cluster-dlm: both mount at once and write. Daemons are killed, and a file system withdraws.
# A host loses its power: the other one waits for the fencing, replays the journal, and has every record that was
# reported as durable. The first one returns and mounts.
# shellcheck disable=SC2016 # single quotes keep words for the shells in the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
# GFS2 belongs to the paper's cluster. The test holds the fencing back by starting the power switch late.
transport=aoe
hosts_up 2 --no-xen
more_programs="cluster-dlm cman_tool fence_tool"
give_programs node1 node2
(umask 077 && head -c 64 /dev/urandom >"$tmp/cluster.key")
{
    # Emulated hosts on a busy machine answer late. That must not look like a loss.
    echo '<cluster name="blenke" config_version="1"><cman two_node="1" expected_votes="1"/><totem token="5000"/>'
    echo '<fence_daemon clean_start="1"/><clusternodes>'
    for id in 1 2; do
        echo "<clusternode name='node$id' nodeid='$id'>"
        echo "<fence><method name='power'><device name='switch' plug='node$id' action='off'/></method></fence></clusternode>"
    done
    echo '</clusternodes><fencedevices><fencedevice name="switch" agent="fence_lab" ip="192.168.100.254"/>'
    echo '</fencedevices></cluster>'
} >"$tmp/cluster.conf"

clues() {
    [ "$status" != 0 ] || return 0
    for host in node1 node2; do
        "$LAB" exec -n --timeout 20 "$host" sh -c 'hostname; tail -n 20 /var/log/cluster/*; dmesg | tail -n 20'
    done
}
cleanup clues

volume=/dev/vg/shared_smart
# soon NODE COMMAND: as `on`, for what would wait for ever if a lockspace stood still.
soon() { "$LAB" exec -n --timeout 120 "$1" sh -c "PATH=/opt/fivenines:\$PATH; $2"; }
joins() { on "$1" 'FENCE_PATH=/opt/fivenines cman_tool join'; }
finds_the_disk() { await node2 30 'modprobe aoe aoe_iflist=eth1 && aoe-discover && aoe-stat e0.0'; }
mounts() { soon "$1" "mkdir -p /run/smart && /usr/bin/mount $volume /run/smart"; }
# has_members IDS: the lockspace runs with these nodes.
has_members() { [ "$(on node1 cman_tool services | grep -A 1 ' shared_smart .* none' | tail -n 1)" = "[$1]" ]; }
starts_to_write() {
    daemon "$1" writer "records write /run/smart/$1 --interval-ms 200"
    await "$1" 60 'grep -q ^record /run/writer.log'
}
reported() { on "$1" "sed -n 's/^record \([0-9]*\) .*/\1/p' /run/writer.log | tail -n 1"; }
# goes_on NODE: it writes more records, and the other host reads them.
goes_on() {
    wanted=$(($(reported "$1") + 3))
    await "$1" 60 "grep -q '^record $wanted ' /run/writer.log"
    soon "node$((3 - ${1#node}))" "records check /run/smart/$1 --upto $wanted"
}
# ends NODE PROGRAM COMMAND: the command ends the program.
ends() { soon "$1" "$3 && while pidof $2 >/dev/null; do :; done"; }
kills_dlm() { ends "$1" cluster-dlm 'kill -9 $(pidof cluster-dlm)'; }
# socat takes an fcntl(2) lock on a whole file.
locks='socat -u /dev/null OPEN:/run/smart/lock,creat,setlk'
holds_the_lock() {
    daemon "$1" holder 'socat -u PIPE OPEN:/run/smart/lock,creat,setlkw'
    await node1 30 "cluster-stat keys dlm/files/ | grep -q 'node.:${1#node}'"
}
is_locked_out() {
    fails 1 soon "$1" "$locks"
    grep -q 'Resource temporarily unavailable' "$tmp/err" || fail "$(cat "$tmp/err")"
}

echo 'joining; init runs cluster-dlm on node1, and nothing on node2'
for host in node1 node2; do
    tar -C "$tmp" -c cluster.conf cluster.key | on "$host" 'tar -C /etc/cluster -x; mkdir -p /var/log/cluster; sync'
    joins "$host"
done
on node1 'cat >>/etc/inittab; kill -HUP 1' <<'END'
::respawn:/bin/sh -c 'exec /opt/fivenines/cluster-dlm --timeout 30 2>>/var/log/cluster/init.log'
END
for host in node1 node2; do on "$host" 'fence_tool join && fence_tool join && [ "$(pidof cluster-dlm | wc -w)" = 1 ]'; done
on node1 '[ ! -e /var/log/cluster/cluster-dlm.log ]' || fail 'fence_tool has not left the start to init'
exports node1
on node1 "vg-tool pvcreate /dev/vdc && vg-tool vgcreate vg /dev/vdc && vg-tool lvcreate -n shared_smart -L 256M vg /dev/vdc
    mkfs.gfs2 -O -q -p lock_dlm -t blenke:shared_smart -j 2 $volume && vg-tool lvchange -asy vg/shared_smart"
finds_the_disk
on node2 'vg-tool lvchange -asy vg/shared_smart'

echo 'both mount at once, and write'
mounts node1 &
mounts node2
wait $!
has_members '1 2' || fail "$(on node1 cman_tool services)"
for host in node1 node2; do starts_to_write "$host"; done
goes_on node1
goes_on node2
fails 1 on node2 fence_tool leave
fails 1 on node2 cman_tool leave
fails 1 on node2 cluster-leave --force
holds_the_lock node2
is_locked_out node1

echo 'daemons are killed; locks and a wait for one stay'
daemon node1 waiter "${locks}w"
await node1 30 '[ -s /run/cluster-dlm/requests ]'
on node1 'kill -9 $(pidof cluster-dlm)'
goes_on node1
kills_dlm node2
on node2 'fence_tool join'
goes_on node2
ends node2 cluster-join 'kill $(pidof cluster-join)'
await node1 30 'tail -n 1 /var/log/cluster/init.log | grep -q "waits for a majority"'
joins node2
goes_on node2
is_locked_out node1
on node1 'kill -0 $(cat /run/waiter.pid)'

echo 'node2 loses its power while the power switch is away'
# node1 has just read the file, and may do so again until node2 has taken its lock back.
await node2 60 "grep -q '^record $(($(reported node2) + 2)) ' /run/writer.log"
last=$(reported node2)
"$LAB" kill node2
await node1 60 'fence_tool ls | grep -qx "victim now    2"'
daemon node1 reader "records check /run/smart/node2 --upto $last"
await node1 60 'cluster-stat fences --json | jq -e ".pending[0].attempts >= 2"'
for process in reader waiter; do
    on node1 "kill -0 \$(cat /run/$process.pid)" || fail "the $process has got a lock of node2 before its fencing"
done
on node1 'dmesg -c >/run/before'
fails 1 on node1 'grep "jid=.: Replaying" /run/before'
a_power_switch
soon node1 "records check /run/smart/node2 --upto $last"
on node1 'dmesg | grep "jid=.: Replayed"'
await node1 30 '! kill -0 $(cat /run/waiter.pid)'
soon node1 "$locks && touch /run/smart/after"
has_members 1 || fail "$(on node1 cman_tool services)"

echo 'node2 returns'
"$LAB" start node2
joins node2
on node2 'fence_tool join'
finds_the_disk
on node2 'vg-tool lvchange -asy vg/shared_smart'
mounts node2
goes_on node1
soon node2 "records check /run/smart/node2 --upto $last && rm /run/smart/after"

echo 'the daemon misses an umount'
on node2 'kill -STOP $(pidof cluster-dlm)'
daemon node2 umount 'umount /run/smart'
await node2 60 'grep -q do_uevent /proc/$(cat /run/umount.pid)/wchan'
kills_dlm node2
on node2 'fence_tool join'
wait_for 30 has_members 1
await node2 30 '! kill -0 $(cat /run/umount.pid)'

echo 'a mount fails if a member does not answer'
ends node2 cluster-dlm 'fence_tool leave'
fails 32 mounts node2
daemon node2 hasty 'cluster-dlm --timeout 2'
await node2 30 'grep -q "node 2 of cluster" /run/hasty.log'
on node1 'kill -STOP $(pidof cluster-dlm)'
fails 32 mounts node2
on node2 'grep "refused: has waited too long for cluster-dlm on node1" /run/hasty.log'
on node1 'kill -CONT $(pidof cluster-dlm)'

echo 'the file system withdraws on node2'
wait_for 30 mounts node2
starts_to_write node2
goes_on node2
last=$(reported node2)
# The first line is what the udev rule of gfs2-utils answers. The kernel keeps it for the withdrawal.
soon node2 'cd /sys/fs/gfs2/blenke:shared_smart; echo 1 >lock_module/withdraw
    echo 1 >withdraw'
wait_for 60 has_members 1
soon node1 "records check /run/smart/node2 --upto $last"

echo 'nothing is left after the last umount'
last=$(reported node1)
stop node1 writer
soon node1 "records check /run/smart/node1 --upto $last && umount /run/smart && fsck.gfs2 -n $volume"
await node1 30 '[ -z "$(cluster-stat keys dlm/)" ] && ! cluster-stat locks | grep dlm/'
