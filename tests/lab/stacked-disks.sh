#!/bin/sh
# The hosts' disks are a logical volume of lvm2 and a LUKS device, by the guide. The volume grows under a guest that writes, and the
# LUKS device is unlocked long after a boot. No Xen: see tests/lib/replacing.sh.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
programs
volume programs
luks volume
growth luks
late_key luks
boots luks
END
. "$top/tests/lib/replacing.sh"
setup() {
    requires_root
    hosts_up 3 --no-xen --system "$("$top/tests/lab/image/old-host")" --mem 1024 --disk 384M
    cleanup '[ "$status" = 0 ] || for host in node1 node2; do on $host "cluster-stat || :; journalctl -n 40" || :; done'
}
copies_of_web() { on node1 'xen-domctl copies web --json'; }
# are_current WORDS: for the legs on node1 and node2.
are_current() { [ "$(copies_of_web | jq 'select(.volume | contains("disk")).current' | xargs)" = "$1" ]; }
is_in_sync() {
    wait_for 60 are_current 'true true'
    await node1 60 'xen-domctl copies web --json | jq -se "map(select(.current)) | length == 4"'
    legs_in_sync_are_equal vg/web-disk | tee "$tmp/said"
    grep -q 'equal on' "$tmp/said"
}
# refused DISK WHY
refused() {
    ! types "cluster-setup create --network eth1 node1:$1" 2>"$tmp/said" || fail "$1 is taken"
    grep "$2" "$tmp/said" || fail "$(cat "$tmp/said")"
}
writes_on() {
    await "$1" 60 'test -e /run/guests/web/note'
    start web.log "$LAB" exec -n "$1" records write --interval-ms 50 /run/guests/web/records
    writer=$pid
    goes_on web
}

# The volume `nest' is a guest's disk with a group of its own.
volume() {
    on node1 'vgcreate -q vg0 /dev/vdb; for name in web-disk web-swap nest; do lvcreate -q -n $name -L 16M vg0; done
        vgcreate -q --config devices/scan_lvs=1 inner /dev/vg0/nest
        mkfs.ext4 -q /dev/vg0/web-disk; mount /dev/vg0/web-disk /mnt; echo kept >/mnt/note; umount /mnt
        printf "%s\n" "name=\"web\"" "kernel=\"/etc/fstab\"" memory=64 "disk=[\"phy:/dev/vg0/web-disk,xvda2,w\",\"phy:/dev/vg0/web-swap,xvda1,w\"]" >/etc/xen/web.cfg
        lvcreate -q -T -L 4M vg0/pool -V 32M -n thin; lvcreate -q -K -ky -n skipped -L 32M vg0'
    refused /dev/vg0/thin 'name a plain logical volume'
    refused /dev/vg0/skipped 'would not be activated at boot'
    on node1 'lvchange -q -kn vg0/skipped; lvchange -q --setautoactivation n vg0/skipped'
    refused /dev/vg0/skipped 'would not be activated at boot'
    refused /dev/vg0/web-disk 'holds ext4.* wipefs -a /dev/mapper/vg0-web--disk '
    on node1 'lvremove -q -y vg0/pool vg0/skipped'
    example fivenines-guide.7 volume-disk s/100G/96M/ | tee "$tmp/said"
    grep -q 'share their disk with the rest of vg0' "$tmp/said"
    allows_for_emulation
    example fivenines-guide.7 volume-guest
    await node1 60 'grep kept /run/guests/web/note'
    on node1 'vg-tool clone vg0/nest vg/nest; vg-tool lvchange -aey vg/nest'
    equal 'the groups' "$(on node1 'vg-tool vgs --noheadings -o vg_name' | xargs)" 'vg vg0'
    on node1 'vg-tool lvremove -y vg/nest; lvremove -q -y vg0/web-disk vg0/web-swap'
    on node1 'vg-tool lvcreate -y -n inner -L 20M vg'
    refused /dev/vg/inner 'no volume of a local group'
    on node1 'vg-tool lvremove -y vg/inner'
}

luks() {
    on node2 'echo secret >/root/key; sync'
    example --on node2 fivenines-guide.7 luks \
        's/sdb/vdb/; s,^cryptsetup,& -q --key-file /root/key,; s/luksFormat/& --pbkdf pbkdf2 --pbkdf-force-iterations 1000/'
    example fivenines-guide.7 second-host s,/dev/sdb,/dev/mapper/data,
    is_in_sync
    ! grep -aq LABELONE "$LAB_DIR/node2/vdb.img" || fail 'the disk is not encrypted'
}

free_mebibytes() { on node2 'vg-tool pvs --noheadings --units m --nosuffix -o pv_free -S pv_host=node1' | cut -d . -f 1 | xargs; }
# With the writer on each host. Commands that scan the disks run all the while.
growth() {
    for host in node2 node1; do
        types "xen-domctl stop web; xen-domctl set web --prefer $host; xen-domctl start web"
        writes_on $host
        before=$(copies_of_web) free=$(free_mebibytes)
        on node1 'rm -f /run/enough'
        on node1 'until [ -e /run/enough ]; do vg-tool vgs --noheadings -o vg_attr vg | grep -q wz--nc; done' &
        scans=$!
        example fivenines-guide.7 volume-grow s/20G/64M/
        # lvm2 suspends the volume for a moment. This is a long one.
        on node1 'dmsetup suspend vg0-cluster; sleep 3; dmsetup resume vg0-cluster; touch /run/enough'
        wait $scans || fail 'a command has missed the disk'
        equal 'its room' "$(free_mebibytes)" $((free + 64))
        equal 'its size on the other host' "$(on node2 'blockdev --getsize64 /dev/etherd/e0.1')" "$(on node1 'blockdev --getsize64 /dev/vg0/cluster')"
        on node2 "vg-tool lvcreate -q -y --erase -n all -l 100%FREE vg \$(vg-tool pvs --noheadings -o pv_name -S pv_host=node1); vg-tool lvremove -q -y vg/all"
        goes_on web
        equal 'since when the copies are in sync' "$(copies_of_web)" "$before"
        is_in_sync
        end "$writer"
    done
}

late_key() {
    types 'xen-domctl stop web; xen-domctl set web --prefer node1; xen-domctl start web'
    writes_on node1
    on node2 poweroff || :
    "$LAB" wait node2 off --timeout 300
    "$LAB" start node2
    await node2 120 'cluster-stat --json | jq -e ".votes == 3"'
    goes_on web
    wait_for 30 are_current 'true false'
    await node1 30 'cluster-stat | grep "node2 cannot read 1 of its own disks.* unlock it"'
    ! on node1 cluster-stat | grep 'cluster-setup replace' || fail 'a locked disk is to be replaced'
    unlock=$(on node1 'cluster-stat --check --json || :' | jq -r '.findings[] | select(.cause == "disk-locked node2") | .command')
    on node2 "${unlock#on node2: } --key-file /root/key"
    is_in_sync
    await node1 60 'cluster-stat --check'
    end "$writer"
}

# lvm2 brings the volume back, and the cluster's group with it.
boots() {
    types 'xen-domctl stop web; xen-domctl set web --reset prefer'
    on node1 poweroff || :
    "$LAB" wait node1 off --timeout 300
    "$LAB" start node1
    await node1 120 'xen-domctl start web'
    is_in_sync
    await node1 60 'cluster-stat --check'
}

run_steps
