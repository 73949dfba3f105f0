#!/bin/sh
# The guide's replacements on stock Debian hosts with systemd, over NVMe/TCP and under a guest that writes. The storage network
# is one cable between two hosts. No Xen: xl is the stand-in, and the board's watchdog takes the place of Xen's.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
programs
cluster programs
dead_disk cluster
working_disk dead_disk
reinstalled working_disk
mainboard reinstalled
dead_host mainboard
same_name dead_host
failover same_name
END
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/three-hosts.sh"

# These hosts run udevd.
on() { "$LAB" exec ${evidence:+--timeout 20} "$1" env -u DM_DISABLE_UDEV PATH=/usr/local/sbin:/usr/sbin:/usr/bin sh -ec "$2"; }
between_looks=3
types() { echo "node1# $1" && on node1 "$1" </dev/null; }
# example PAGE NAME SED-SCRIPT
example() { types "$(example_of "$1" "$2" | cut -f 2- | sed "$3")"; }

# installs NODE: as a person has done before cluster-setup.
installs() {
    has_started "$1"
    on "$1" 'tar -C / -x --keep-directory-symlink --no-overwrite-dir' <"$tmp/root.tar"
    on "$1" "hostname $1; echo $1 >/etc/hostname; for n in 1 2 3 4; do echo 192.168.100.\$n node\$n; done >>/etc/hosts
        for package in /var/cache/mirror/*.deb; do dpkg-deb -x \$package /run/more; done; cp -an /run/more/usr/. /usr; rm -r /run/more
        printf '%s\\n' 'auto eth0' 'iface eth0 inet static' 'address 192.168.100.${1#node}/24' >/etc/network/interfaces.d/lab; ifup eth0
        udevadm control --reload; modprobe dm-mod
        systemctl -q enable fivenines.target aoe-boot nvme-disks cluster-join vg-keeper xen-receive xen-keeper node-drain; sync"
}
setup() {
    requires_root
    hosts_up 4 --no-xen --flaws --system "$("$top/tests/lab/image/extra" system)" --mem 1024 --disk 128M --disk 96M --disk 64M
    cleanup '[ "$status" = 0 ] || for host in node1 node2 node4; do on $host "cluster-stat || :; journalctl -n 40" || :; done'
}

programs() {
    "$top/scripts/install" DESTDIR="$tmp/root" BUILT="$lab_bin"
    install -D "$top/tests/lib/mocks/xl-md" "$tmp/root/usr/local/sbin/xl"
    install "$top/tests/lib/mocks/xl" "$tmp/root/usr/local/sbin/xl-without-disks"
    install "$lab_bin/records" "$tmp/root/usr/sbin/"
    echo 'install xen_wdt modprobe i6300esb' >"$tmp/root/usr/lib/modprobe.d/lab.conf"
    printf '%s\n' 'KERNEL=="watchdog0", SYMLINK+="watchdog-xen"' >"$tmp/root/usr/lib/udev/rules.d/60-lab.rules"
    tar -C "$tmp/root" --exclude ./usr/share -cf "$tmp/root.tar" .
    jobs=
    for host in node1 node2 node3 node4; do installs $host & jobs="$jobs $!"; done
    for job in $jobs; do wait "$job"; done
    on node3 'ip link set eth1 name unused'
}

cluster() {
    types 'cluster-setup create --write --transport nvme --network eth1 node1:/dev/vdb node2:/dev/vdb --witness node3'
    # Emulated hosts on a busy machine answer late.
    on node1 'cluster-conf show' | sed '1 { s/config_version="[0-9]*"/config_version="9"/; s|>.*|><totem token="5000"/>| }' | on node1 'cluster-conf update -'
    on node1 'for name in db resting; do vg-tool lvcreate -qq -y --erase -m 1 -n $name -L 16M vg; mkfs.ext4 -q /dev/vg/$name; done
        vg-tool vgchange -qq -an vg
        printf "%s\n" "name=\"db\"" "kernel=\"/etc/fstab\"" memory=64 "disk=[\"phy:vg/db,xvda,w\"]" >/etc/xen/db.cfg
        xen-domctl create db; xen-domctl enroll db'
    start db.log "$LAB" exec -n node1 records write --interval-ms 500 /run/guests/db/records
    is_whole_with node2
}

# is_whole_with HOST: the guest writes on, and has never booted again.
is_whole_with() {
    goes_on db
    for name in db resting; do wait_for 60 are_on node1 $name "node1 $1"; done
    await node1 60 'cluster-stat --check'
    equal 'starts, and disks' "$(on node1 'cat /run/xl/last-id; vg-tool vgs --noheadings -o pv_count' | xargs)" '1 2'
    legs_in_sync_are_equal vg/resting
}

advice() { on node1 'cluster-stat --check --json || :' | jq -r '.findings[] | select(.cause == "disk-failing node2") | .command' | grep .; }
dead_disk() {
    touch "$LAB_DIR/node2/vdb.flaws/dead"
    wait_for 60 advice
    command=$(advice | sed s/NEW/vdc/)
    types "${command%% --write*}${command#*--write}"
    example fivenines-guide.7 replace s/sdc/vdc/
    types "$command" | grep 'nothing to do'
    is_whole_with node2
}

working_disk() {
    example fivenines-guide.7 replace-working 's/sdc/vdd/; s/sdb/vdc/'
    is_whole_with node2
}

# is_installed_anew NODE: it crashes, and boots without anything that cluster-setup has made.
is_installed_anew() {
    on "$1" 'cd /etc; rm -rf cluster/cluster.* cluster/exports cluster/transport network/interfaces.d/fivenines systemd/network/10-board.link
        sed -i /10.99.99/d hosts; sync'
    "$LAB" kill "$1"
    "$LAB" start "$1"
    has_started "$1"
    on "$1" 'rm -r /var/lib/cluster /var/lib/aoe-vblade'
}
reinstalled() {
    is_installed_anew node2
    goes_on db
    example fivenines-guide.7 reinstall s/sdb/vdd/
    is_whole_with node2
}

# The system survives, and the storage card has another name.
mainboard() {
    on node2 'printf "%s\n" [Match] OriginalName=eth1 [Link] Name=eno2 >/etc/systemd/network/10-board.link
        echo "    mtu 9000" >>/etc/network/interfaces.d/fivenines; sync'
    "$LAB" kill node2
    "$LAB" start node2
    await node2 60 'systemctl is-active ssh && ip link show eno2'
    example fivenines-guide.7 reinstall 's/sdb/vdd --network eno2/'
    on node2 'ifquery eno2 | grep "mtu: 9000"'
    is_whole_with node2
}

# is_shut_out NODE WORDS: the old machine is refused with these words, and has no majority and no disk.
is_shut_out() {
    await "$1" 60 "journalctl -b -u nvme-disks | grep '$2'"
    on "$1" '! cluster-stat >/dev/null && ! ls /dev/etherd/e[0-9]* 2>/dev/null'
}
dead_host() {
    echo 'it has the only copy in sync of a volume'
    on node2 'vg-tool lvchange -aey vg/resting; sync'
    "$LAB" cut node2 eth1
    on node2 'dd if=/dev/urandom of=/dev/vg/resting count=1 oflag=direct conv=fsync status=none'
    wait_for 60 are_on node1 resting 'node2 old:node1'
    "$LAB" kill node2
    "$LAB" join node2 eth1
    await node1 60 'cluster-fence history | grep node2 && ! cluster-stat locks | grep node2'
    fails 1 example fivenines-guide.7 replace-host s/sdb/vdb/
    grep 'only copy in sync of vg/resting' "$tmp/err"
    types "$(grep -o 'vg-tool lvchange.*' "$tmp/err")"
    example fivenines-guide.7 replace-host s/sdb/vdb/
    is_whole_with node4
    echo 'the old machine returns'
    "$LAB" start node2
    is_shut_out node2 'has no host node2'
    is_whole_with node4
}

# The lab's node2 is the new machine, and gets the name node4.
same_name() {
    on node4 sync
    "$LAB" kill node4
    on node2 'echo node4 >/etc/hostname'
    is_installed_anew node2
    on node2 'blkdiscard -fqz /dev/vdc; blkdiscard -fqz /dev/vdd'
    types 'cluster-setup replace --write node4 192.168.100.2:/dev/vdc'
    is_whole_with node4
    echo 'the old machine returns'
    "$LAB" start node4
    is_shut_out node4 'has no host node4'
    is_whole_with node4
    "$LAB" kill node4
}

# The survivor loses its carrier with its peer.
failover() {
    "$LAB" kill node1
    "$LAB" cut node2 eth1
    await node2 120 'grep /run/guests/db /proc/mounts'
    on node2 "grep -x 0 /sys/class/net/eth1/carrier; records check --upto $(acknowledged db) /run/guests/db/records
        cluster-fence history | grep 'node1.*watchdog'"
}

run_steps
