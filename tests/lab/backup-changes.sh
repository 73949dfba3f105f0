#!/bin/sh
# The backup of a raid1 volume of 1 GiB reads only what has changed, and everything when that is in doubt. Each backup is
# read back on this machine, and compared with the bytes of a leg on its disk.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/restic.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
changed
moved
restarted
falsified
power_cut
latency
END

setup() {
    disk_size=1300M three_hosts
    a_backup_server node1 node2
    mkdir "$tmp/backups/restic"
    tar -C "$tmp/backups/restic" -xf "$top/tests/golden/domu/restic-0.3.0.tar.gz"
    for host in node1 node2; do
        # With GNU's head the stand-in for xl can move a domain.
        tar -C /usr/bin -c dash head | on $host 'cd /opt/fivenines; tar -x; sed -i "1s,/bin/sh,$PWD/dash," xl-without-disks
            mkdir -p /etc/default /etc/xen
            printf "%s\n" RESTIC_REPOSITORY=sftp:backup:restic RESTIC_PASSWORD=secret >/etc/default/domu-backup
            printf "%s\n" "name=\"db\"" "kernel=\"/etc/hosts\"" memory=64 "disk=[\"phy:vg/db,xvda,w\"]" >/etc/xen/db.cfg; sync'
        daemon $host receive xen-domctl receive
    done
    on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.2 && vg-tool lvcreate -y --erase -m 1 -n db -L 1G vg && vg-tool lvchange -an vg/db'
    reads_all
}
is_whole_now() { wait_for 100 are_on node2 db 'node1 node2'; }

# writes HOST MIB [COUNT]
writes() { on "$1" "dd if=/dev/urandom of=/dev/vg/db bs=1M seek=$2 count=${3:-10} iflag=fullblock oflag=direct conv=fsync status=none"; }
# The leg follows 1 MiB of LVM's metadata and one extent with md's.
is_right() {
    on node1 'sync /dev/vdc'
    RESTIC_PASSWORD=secret restic --no-cache --no-lock -q -r "$tmp/backups/restic" dump --tag name=db latest /volume0 | tar -xO |
        cmp -n 1G -i 0:5M - "$LAB_DIR/node1/vdc.img"
}
# reads all|little [HOST]: the backup is typed on node2. The kernel counts what it reads from the disk of the guest's host.
reads() {
    mebibytes_read() { on "${1:-node1}" 'cat /sys/block/vdc/stat' | awk '{ print int($3 / 2048) }'; }
    was=$(mebibytes_read "${2-}")
    on node2 'domu-backup --restic db'
    read=$(($(mebibytes_read "${2-}") - was))
    echo "    $read MiB are read"
    if [ "$1" = all ]; then [ $read -ge 1024 ]; else [ $read -le 102 ]; fi || fail "that is not $1"
    is_right
}
# Of the stopped guest, which starts afterwards. Emulated hosts read a snapshot very slowly.
reads_all() {
    reads all node2
    starts
}
starts() { on node1 'xen-domctl create db' && is_whole_now; }

changed() {
    writes node1 90
    reads little
}
moved() {
    writes node1 200 5
    on node1 'xen-domctl migrate db node2'
    writes node2 205 5
    reads little node2
    writes node2 300
    on node2 'xen-domctl migrate db node1'
    reads little
}
comes_back() {
    all_hosts_run
    daemon node1 receive xen-domctl receive
}
restarted() {
    writes node1 400
    on node1 'xen-domctl destroy db'
    # An orderly shutdown flushes the exports. Otherwise the disk's cache would count as lost.
    stop node1 target
    on node1 'cluster-leave --wait && sync'
    "$LAB" kill node1
    comes_back
    starts
    reads little
}
power_cut() {
    writes node1 500
    "$LAB" kill node1
    await node2 60 '! cluster-stat locks | grep D_db'
    comes_back
    reads_all
}

# The map loses a write to a piece that is in the sample of the next backup but one.
falsified() {
    turn=$(RESTIC_PASSWORD=secret restic --no-cache -q -r "$tmp/backups/restic" dump --tag name=db latest /contents | sed -n 2p | jq .chain.turn)
    writes node1 $((720 + turn + 2)) 1
    on node1 'xen-domctl destroy db'
    on node1 'cluster-stat keys lvm/changes/' |
        jq -Rc 'split("\t") | {id: 1, op: "put", key: .[0], value: (.[3] | fromjson | .written |= "0" * length | tojson)}' |
        on node1 'socat -t 3 - UNIX:/run/cluster/cluster-join.sock,shut-none'
    on node1 'domu-backup --restic db'
    ! is_right || fail 'the map is not used'
    reads_all
    equal 'the last two are suspect' "$(on node2 'domu-restore --list --json db' | jq .suspect | tail -n 2 | xargs)" 'true false'
    on node2 'cluster-stat --check || :' | grep 'earlier backups are suspect'
    reads little
}

# Each write is the first one to its place, which is the worst case under a snapshot.
latency() {
    measure() {
        on node1 "time -f %e dd if=/dev/zero of=/dev/vg/db bs=4k seek=$2 count=100 oflag=direct status=none" 2>&1 |
            awk -v when="$1" '{ print "    a write of 4 KiB " when ": " $1 * 10 " ms" }' | grep ': [1-9]'
    }
    measure 'without a backup' 230000
    start backup.log on node1 'echo $$ >/run/backup.pid; exec domu-backup db /dev/null'
    wait_for 30 grep MiB "$tmp/backup.log"
    measure 'during a backup' 231000
    on node1 'kill $(cat /run/backup.pid)'
    fails 143 wait "$pid"
}

run_steps
