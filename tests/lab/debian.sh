#!/bin/sh
# The README's walk on stock Debian hosts with systemd and Xen, from the packages to a power cut. Its commands are read from
# the README. Then the cases of fivenines-trouble(7): each host is rebooted, and all lose their power. Then a new witness.
# debootstrap has run on this machine: see lab/image/build-system.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
packages
cluster packages
dom0_mem cluster
guest cluster
waiting_gates guest
networking guest
restarts guest
guard guest
system_stall guest
system_hang guest
power_cut guest
watchdog guest
reboots guest
blackout guest
switch_off guest
drill cluster
new_witness guest
conversion guest
bond conversion
END
. "$top/tests/lib/readme-cluster.sh"

packages() {
    installs_packages
    # A spare PC, for new_witness.
    on node3 sync
    cp --sparse=always "$LAB_DIR/node3/vda.img" "$tmp/spare.img"
}

cluster() {
    makes_cluster
    on node1 'grep -x nvme /etc/cluster/transport'
    for host in node1 node2 node3; do wait_for 10 has_mail $host "a test of the alerts from $host"; done
    on node1 'systemctl is-active domu-backup.timer'
    on node2 'grep " /dev/disk/by-id/md-uuid-" /etc/cluster/exports; ! systemctl is-enabled xendomains'
    on node2 'xl sched-credit2 -d 0 | grep -w 2048'
    # No guest has run yet, and the first one must not depend on udev for its drivers.
    await node2 60 'ls -d /sys/module/xen_blkback /sys/module/xen_netback'
}

# The lab boots Xen without GRUB, and always with dom0_mem. So xl hides that, and the result is read in GRUB's menu.
dom0_mem() {
    on node2 'cat >/usr/local/sbin/xl; chmod +x /usr/local/sbin/xl; mkdir -p /boot/grub' <<'END'
#!/bin/sh
[ "$1" = info ] || exec /usr/sbin/xl "$@"
/usr/sbin/xl "$@" | sed 's/dom0_mem=[^ ]*//'
END
    makes_cluster 2>&1 | tee "$tmp/again.log"
    grep -q 'Reboot node2' "$tmp/again.log" || fail 'no word of a reboot'
    on node2 'rm /usr/local/sbin/xl; grep -m 1 "multiboot.*xen.* dom0_mem=.*,max:" /boot/grub/grub.cfg'
}

guest() {
    makes_web
    equal 'its clock and its repairs' "$(in_guest 'echo $(systemctl is-enabled systemd-timesyncd)+$(grep -o fsck.repair=yes /proc/cmdline)')" \
        enabled+fsck.repair=yes
}

# With Debian's own initrd, and with the watchdog instead of a fence device.
drill() {
    "$LAB" push node1 "$(command -v busybox)" /usr/local/sbin/
    on node1 'cluster-conf show' | grep -q 'token="5000"' || allows_for_emulation
    on node1 '! xen-domctl list --cluster | grep ^web || xen-domctl shutdown web'
    types node1 'fire-drill --yes --memory 256 --wait 1800 node2' &
    "$LAB" wait node2 off --timeout 3600
    "$LAB" start node2
    wait $!
    on node1 '! xen-domctl list --cluster | grep ^web || xen-domctl create web'
}

# The switch reboots.
outage() {
    copies=$(on "$from" 'xen-domctl copies web --json')
    switch down
    # The length of the outage is the test.
    sleep 180
    on "$from" 'tc filter show dev eth0 egress pref 1' | grep -q 0x5ea1 || fail "$from is not sealed"
    switch up
    back=$(date +%s)
    # The number that was under way may have been flushed before the outage.
    (between_looks=0.5 && counts_on)
    echo "    writes go on after $(($(date +%s) - back)) s"
    [ $(($(date +%s) - back)) -le 30 ] || fail 'that is more than 30 s'
    wait_for 30 is_well node3
    equal 'since when the copies are in sync' "$(on "$from" 'xen-domctl copies web --json')" "$copies"
}

# The kernel spins while a gate holds a request. These have a gate's table, and hold a read each for the whole outage.
waiting_gates() { under_writes outage_with_gates; }
outage_with_gates() {
    # udev reads no real gate either.
    echo 'ENV{DM_NAME}=="gate*", ENV{DM_UDEV_DISABLE_DISK_RULES_FLAG}="1", ENV{DM_UDEV_DISABLE_OTHER_RULES_FLAG}="1"' |
        on "$from" 'cat >/etc/udev/rules.d/56-gates.rules; udevadm control --reload'
    on "$from" 'export DM_DISABLE_UDEV=1; dmsetup create nothing --table "0 8 zero"; path=$(dmsetup info -co devno --noheadings nothing)
        dmsetup create --concise "$(seq -s ";" -f "gate%g,,,,0 8 multipath 3 queue_if_no_path queue_mode bio 0 1 1 round-robin 0 1 1 $path 1" 40)"
        udevadm settle; for n in $(seq 40); do dmsetup message gate$n 0 fail_path $path; done; udevadm settle
        for n in $(seq 40); do dd if=/dev/mapper/gate$n of=/dev/null iflag=direct count=1 >/dev/null 2>&1 & done'
    await "$from" 30 '[ $(pgrep -cx -r D dd) = 40 ]'
    gets_short_bound "$from"
    outage
    on "$from" 'export DM_DISABLE_UDEV=1; for n in $(seq 40); do dmsetup message gate$n 0 fail_if_no_path; done
        dmsetup remove --retry $(seq -f gate%g 40) nothing'
}

networking() { under_writes restarts_networking; }
restarts_networking() {
    for host in "$from" "$to"; do
        gets_short_bound "$from"
        types "$host" 'systemctl restart networking'
        "$LAB" net timeout 10 sh -c 'until ping -c 1 -W 1 192.0.2.10; do :; done' >/dev/null || fail 'the guest does not answer after ten seconds'
        counts_on
        wait_for 150 is_well "$host"
    done
}

# As needrestart does it, then by the target, and then only cluster-join, which calls the backup off.
restarts() { under_writes restarts_units; }
restarts_units() {
    requires restic
    "$LAB" push "$from" "$(command -v restic)" /usr/local/sbin/
    on "$from" 'mkdir -p /srv/restic; tar -C /srv/restic -xz
        printf "%s\n" RESTIC_REPOSITORY=/srv/restic RESTIC_PASSWORD=secret >/etc/default/domu-backup' <"$top/tests/golden/domu/restic-0.3.0.tar.gz"
    for units in "$(cd "$top/scripts/dist" && grep -l ^PartOf=fivenines -- *.service | xargs)" fivenines.target cluster-join; do
        gets_short_bound "$from"
        types "$from" 'systemctl start --no-block domu-backup'
        await "$from" 150 'snapshot=$(realpath -e /dev/vg/web_backup); ls -l /proc/$(systemctl show -P MainPID domu-backup)/fd | grep -w $snapshot'
        former=$(on "$from" 'pidof cluster-join')
        # The backup begins anew, and its job lasts until it ends.
        types "$from" "systemctl try-restart --no-block $units"
        await "$from" 60 "! systemctl list-jobs | grep -e restart -e waiting && ! kill -0 $former && cluster-stat"
        counts_on
    done
    await "$from" 30 '! ls /dev/vg/web_backup'
    on "$from" 'systemctl stop domu-backup; rm -r /etc/default/domu-backup /srv/restic'
    equal 'the volumes' "$(on "$from" 'vg-tool lvs --noheadings -o lv_name' | xargs)" web
    # A restart that takes longer than the watchdog's timeout.
    on "$from" 'mkdir /run/systemd/system/cluster-join.service.d; cd /run/systemd/system/cluster-join.service.d
        printf "[Service]\nExecStartPre=sleep 12\n" >slow.conf; systemctl daemon-reload'
    gets_short_bound "$from"
    types "$from" 'systemctl restart cluster-join; rm -r /run/systemd/system/cluster-join.service.d; systemctl daemon-reload'
}

# The spare PC takes the place of node3 in the lab, and calls itself node4.
new_witness() { under_writes replaces_witness; }
replaces_witness() {
    "$LAB" kill node3
    cp --sparse=always "$tmp/spare.img" "$LAB_DIR/node3/vda.img"
    "$LAB" start node3
    has_started node3
    on node3 'hostnamectl hostname node4; sed -i s/node3/node4/ /etc/hosts
        ifdown xenbr0; sed -i s/100.3/100.4/ /etc/network/interfaces.d/lab; ifup xenbr0'
    on node1 'echo 192.168.100.4 node4 >>/etc/hosts'
    example fivenines-guide.7 replace-witness
    equal 'the voters' "$(on node1 'cluster-stat nodes --json' | jq -r 'select(.role == "voter").name' | xargs)" 'node1 node2 node4'
    is_set_up
}
# The README's command, with today's disk and witness, finds nothing to do.
is_set_up() {
    disk=$(on node2 "awk '{ print \$4 }' /etc/cluster/exports") witness=$(on node3 hostname)
    again=$(readme_block 'cluster-setup create' | sed "s,node2:/dev/md3,node2:$disk,; s/node3/$witness/; q")
    on node1 "$again" 2>&1 | tee "$tmp/again.log" | grep 'nothing to do' || fail "$(cat "$tmp/again.log")"
}

# With one card for everything, a target is on the guests' bridge. The guest asks all targets for their configuration.
finds_disks() {
    in_guest "perl -e 'socket S, 17, 3, 0xa288; \$to = pack q(Sni x12), 17, 0x88a2, 2; bind S, \$to; \
send S, pack(q(H12 a6 H16 x40), q(f) x 12, substr(getsockname S, 12), q(88a21000ffffff01)), 0, \$to or die; \
vec(\$set, fileno S, 1) = 1; print scalar select \$set, undef, undef, 10'"
}
guard() {
    find_web
    on "$from" 'systemctl is-active aoe-guard; grep -x "storage apart" /etc/cluster/aoe-guard'
    for host in "$from" "$to"; do
        on "$host" 'truncate -s 1M /run/bait; systemd-run -q --unit bait aoe-vblade 99 0 xenbr0 /run/bait'
        equal "the guest finds a disk of $host" "$(finds_disks)" 1
        on "$from" 'echo >/etc/cluster/aoe-guard'
        await "$from" 30 'nft list table bridge fivenines_held | grep 0x88a2'
        equal 'with the guard' "$(finds_disks)" 0
        wait_for 10 answers
        on "$from" 'echo storage apart >/etc/cluster/aoe-guard'
        await "$from" 30 '! nft list table bridge fivenines_held | grep 0x88a2'
        on "$host" 'systemctl stop bait'
    done
}

# The storage card keeps its name, and becomes a VLAN on a bond. That has an Ethernet address which no real card has, and
# AoE knows a host by that.
gets_a_bond() {
    on "$1" 'cat >>/etc/network/interfaces.d/fivenines; sync' <<END
    pre-up ip link set eth1 down name port0 && ip link add bond0 mtu 9000 type bond mode active-backup miimon 100
    pre-up ip link set port0 master bond0 && ip link set bond0 up
    pre-up ip link add eth1 link bond0 address 02:00:00:00:07:0${1#node} type vlan id 7
END
}
bond() {
    on_all gets_a_bond
    switch_off
    on node1 'ip -d link show eth1 | grep "vlan protocol"; vg-tool pvs -o pv_host | grep node2'
    is_set_up
    under_writes outage
}

# The cluster changes to the other transport, under a guest that writes.
conversion() { under_writes converts; }
converts() {
    wanted=$(on node1 'if [ -e /etc/cluster/transport ]; then echo aoe; else echo nvme; fi')
    types "$from" 'xen-domctl mem-set web 160'
    types node1 "cluster-setup transport --write $wanted"
    equal 'disks over NVMe/TCP' "$(for host in node1 node2; do on $host aoe-stat; done | grep -c nvme)" "$([ "$wanted" = aoe ] && echo 0 || echo 2)"
}

# stalls DISK...: with empty caches, no request to these disks of $from ends until their servers go on.
stalls() {
    on "$from" 'sync; echo 3 >/proc/sys/vm/drop_caches'
    servers=$(for disk; do pgrep -f "^nbdkit .*file=$LAB_DIR/$from/$disk.img"; done)
    # shellcheck disable=SC2086 # a list of processes
    kill -STOP $servers
    began=$(date +%s)
    # The stall of the log begins with its next entry.
    on node3 'setsid -f xen-domctl copies web >/dev/null 2>&1'
}
system_stall() { under_writes stalls_twice; }
stalls_twice() {
    # Earlier steps have ended leases on purpose.
    for host in "$from" "$to"; do on "$host" 'rm -f /run/cursor; journalctl -qn 1 --cursor-file /run/cursor >/dev/null'; done
    news='journalctl -u cluster-join --after-cursor "$(cat /run/cursor)"'
    for disks in vda 'vda vdb'; do
        gets_short_bound "$from"
        # shellcheck disable=SC2086 # a list of disks
        stalls $disks
        # The length of the stall is the test.
        sleep 30
        # shellcheck disable=SC2086
        kill -CONT $servers
        counts_on
        on "$from" "$news" >"$tmp/news"
        ! grep 'resets itself' "$tmp/news" || fail 'its lease has ended'
        wait_for 150 is_well "$from"
    done
    equal 'stalls that the other host has reported' "$(on "$to" "$news" | grep -c "$from has waited for its system disk")" 2
}

has_lost_web() { [ "$(host_of_web)" = "$to" ]; }
# fails_over COMMAND...: sets $took to the seconds from that command until the other host has the guest.
fails_over() {
    find_web
    gets_short_bound "$from"
    began=$(date +%s) servers=''
    "$@"
    between_looks=1 wait_for 60 has_lost_web
    took=$(($(date +%s) - began))
    echo "    $*: $to has the guest after $took s"
    # A kernel answers without its disk, unless its filters are closed. QEMU stops the processors at a reset, but exits only when
    # its requests have ended.
    ! "$LAB" net ping -c 1 -W 2 "192.168.100.${from#node}" >/dev/null || fail "$from still answers"
    # shellcheck disable=SC2086 # a list of processes
    [ -z "$servers" ] || kill -KILL $servers
    # The reset may take until the long bound, which is up to 11 s later.
    "$LAB" wait "$from" off --timeout 21
    "$LAB" start "$from"
    all_is_well
}
cuts_power() { "$LAB" kill "$from"; }
system_hang() {
    for number in 1 2; do "$LAB" net ping -c 1 -W 5 192.168.100.$number >/dev/null; done
    fails_over cuts_power
    usual=$took
    fails_over stalls vda
    [ "$took" -le $((usual + 50)) ] || fail 'that is more than 50 s later'
}

# The other nodes have trusted that Xen would do this.
watchdog() {
    find_web
    on "$to" 'systemd-run -q clvm-lock held -- sleep infinity'
    await node3 30 'cluster-stat locks | grep held'
    earlier=$(wc -c <"$LAB_DIR/$to/console.log")
    for card in eth0 eth1; do "$LAB" cut "$to" "$card"; done
    "$LAB" wait "$to" off --timeout 60
    tail -c "+$((earlier + 1))" "$LAB_DIR/$to/console.log" | grep -a 'watchdog did not stop'
    for card in eth0 eth1; do "$LAB" join "$to" "$card"; done
    "$LAB" start "$to"
    all_is_well
}

reboots() {
    boot=$(in_guest "$this_boot")
    find_web
    # Under emulation each 100 MiB add a minute to a move.
    types "$from" 'xen-domctl mem-set web 160'
    types "$from" "xen-domctl migrate web $to"
    equal 'its host' "$(host_of_web)" "$to"
    all_is_well
    on "$to" reboot || :
    comes_back "$to" "$from"
    types "$to" "rolling-upgrade --reboot 'apt-get -y install --reinstall /root/fivenines-*.deb >/root/log 2>&1' $from" &
    comes_back "$from" "$to"
    wait $!
    equal "the guest's boot" "$(in_guest "$this_boot")" "$boot"
}

loses_power() { "$LAB" kill "$1"; }
boots() { "$LAB" start "$1"; }
blackout() {
    on_all loses_power
    on_all boots
    all_is_well
    equal "the guest's file" "$(in_guest 'cat note')" remembered
}

# A host of the lab is also off after a reset. Its console's log has all of its boots.
power_downs() { cat "$LAB_DIR"/node?/console.log | grep -ac 'Power down' || :; }
switch_off() {
    earlier=$(power_downs)
    types node1 'node-drain --poweroff-cluster --stop 600' || :
    for host in node1 node2 node3; do "$LAB" wait "$host" off --timeout 600; done
    equal 'hosts that have switched themselves off' $(($(power_downs) - earlier)) 3
    on_all boots
    all_is_well
}

run_steps
