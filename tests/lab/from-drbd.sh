#!/bin/sh
# A pair with real DRBD on volumes of lvm2 moves in by the guide, beside a thin, a mounted and a cached volume. Then it moves out,
# but not from a stale copy. No Xen: see tests/lib/replacing.sh.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
programs
drbd programs
move_in drbd
second_host move_in
stale_copy second_host
END
. "$top/tests/lib/replacing.sh"
setup() {
    requires_root
    hosts_up 3 --no-xen --system "$("$top/tests/lab/image/old-host")" --mem 1024 --disk 192M
    cleanup '[ "$status" = 0 ] || for host in node1 node2; do on $host "cluster-stat || :; journalctl -n 40" || :; done'
}
# bytes HOST DEVICE: of the file system.
bytes() { on "$1" "dd if=$2 bs=1M count=30 iflag=direct status=none | cksum"; }
plan() { example fivenines-guide.7 move-in '/create/!d; s/--write//; s/sdb/vdb/' 2>&1; }

drbd() {
    for host in node1 node2; do
        on $host 'vgcreate -q vg0 /dev/vdb; lvcreate -q -n db -L 32M vg0; cat >/etc/drbd.d/db.res; drbdadm create-md db; drbdadm up db' <<'END'
resource db {
    device /dev/drbd0;
    disk /dev/vg0/db;
    meta-disk internal;
    on node1 { address 192.168.100.1:7789; }
    on node2 { address 192.168.100.2:7789; }
}
END
    done
    on node1 'drbdadm primary --force db; mkfs.ext4 -q /dev/drbd0 30M; mount /dev/drbd0 /mnt; head -c 20M /dev/urandom >/mnt/data; umount /mnt
        printf "%s\n" "name=\"db\"" "kernel=\"/etc/fstab\"" memory=64 "disk=[\"drbd:db,xvda,w\"]" >/etc/xen/db.cfg'
    await node1 120 'drbdadm dstate db | grep -x UpToDate/UpToDate'
    bytes node1 /dev/drbd0 >"$tmp/bytes"
    on node1 'lvcreate -q -T -L 8M vg0/pool -V 8M -n thin; mkfs.ext4 -q /dev/vg0/thin; mount /dev/vg0/thin /mnt; echo kept >/mnt/note
        for name in slow fast; do lvcreate -q -y -an -Zn -n $name -L 8M vg0; done; lvconvert -q -y --type writecache --cachevol fast vg0/slow'
}

move_in() {
    plan >"$tmp/said"
    for told in 'vg0-db is in use by /dev/drbd0' 'vg0-thin is in use as /mnt' 'vg0/slow is of type writecache, which vg-tool cannot activate' \
        'vg0/thin will get no mirror'; do
        grep -q "$told" "$tmp/said" || fail "no word that $told: $(cat "$tmp/said")"
    done
    on node1 'umount /mnt; lvremove -q -y vg0/slow; echo "activation { volume_list = [ \"vg0/thin\" ] }" >/etc/lvm/lvmlocal.conf'
    plan | grep 'keeps vg0/db from being activated'
    on node1 'rm /etc/lvm/lvmlocal.conf'
    example fivenines-guide.7 drbd
    plan >"$tmp/said"
    ! grep 'Before --write' "$tmp/said" || fail 'something is still in the way'
    example fivenines-guide.7 move-in '/create/!d; s/sdb/vdb/'
    allows_for_emulation
    on node1 'vg-tool lvchange -aey vg0/db vg0/thin; blkid -p /dev/vg0/db | grep ext4; mount -r /dev/vg0/thin /mnt; grep kept /mnt/note; umount /mnt'
    equal 'the file system' "$(bytes node1 /dev/vg0/db)" "$(cat "$tmp/bytes")"
    echo '    the way out works from one host too'
    example fivenines-guide.7 out-group
    on node1 'vgchange -q -ay vg0; blkid -p /dev/vg0/db | grep ext4; vgchange -q -an vg0; vg-tool vgchange -cy vg0'
    ! types 'xen-domctl enroll /etc/xen/db.cfg' || fail 'a disk of DRBD is taken'
    types 'sed -i s,drbd:db,phy:/dev/vg0/db, /etc/xen/db.cfg; xen-domctl enroll /etc/xen/*.cfg'
    await node1 60 'test -e /run/guests/db/data'
    start db.log "$LAB" exec -n node1 records write --interval-ms 500 /run/guests/db/records
    echo "$pid" >"$tmp/writer"
    goes_on db
}

# are_current WORDS: for the legs on node1 and node2.
are_current() { [ "$(on node1 'xen-domctl copies db --json' | jq .current | xargs)" = "$1" ]; }
second_host() {
    ! example fivenines-guide.7 second-host s/sdb/vdb/ 2>"$tmp/said" || fail "the other host's copy is taken for blank"
    grep 'volume group vg0 (db)' "$tmp/said" || fail "$(cat "$tmp/said")"
    on node2 'drbdadm down all; rm /etc/drbd.d/db.res; vgremove -q -y vg0'
    ! example fivenines-guide.7 second-host s/sdb/vdb/ 2>"$tmp/said" || fail 'a physical volume is taken for blank'
    on node2 "$(sed -n 's/.*To destroy what is on it: //p' "$tmp/said")"
    example fivenines-guide.7 second-host s/sdb/vdb/
    wait_for 60 are_current 'true true'
    goes_on db
    legs_in_sync_are_equal vg0/db | tee "$tmp/said"
    grep -q 'equal on' "$tmp/said"
    equal 'its starts' "$(on node1 'cat /run/xl/last-id')" 1
    end "$(cat "$tmp/writer")"
}

# node2 misses a write, and node1 is off when node2 is back.
stale_copy() {
    "$LAB" kill node2
    on node1 'echo last >/run/guests/db/note; sync /run/guests/db/note'
    wait_for 60 are_current 'true false'
    example fivenines-guide.7 out-stop
    on node1 poweroff || :
    "$LAB" wait node1 off --timeout 300
    "$LAB" start node2
    await node2 60 'cluster-stat --json | jq -e .quorate && vg-tool lvs vg0'
    # A person goes on to the next line, whatever the last one has said.
    on node2 "set +e; $(example --print fivenines-guide.7 out-group); :" </dev/null
    ! on node2 'vgs vg0' || fail 'lvm2 has the group'
    equal 'the volume' "$(on node2 'vg-tool lvs --noheadings -o segtype,vg_attr vg0/db' | xargs)" 'raid1 wz-pnc'
    "$LAB" start node1
    await node1 120 'cluster-stat --json | jq -e ".votes == 3"'
    on node2 poweroff || :
    "$LAB" wait node2 off --timeout 300
    example fivenines-guide.7 out-group
    on node1 'systemctl stop fivenines.target; vgchange -q -ay vg0; mount -r /dev/vg0/db /mnt; grep last /mnt/note'
    on node1 "records check --upto $(acknowledged db) /mnt/records"
    last_check=true
}

run_steps
