# Sourced after steps.sh by the tests of cluster-setup replace on stock Debian hosts with systemd, over NVMe/TCP and under a guest
# that writes. No Xen: xl is the stand-in, and the board's watchdog takes the place of Xen's. It has their first three steps.
# shellcheck shell=sh disable=SC2154,SC2016,SC2034 # variables of the other libraries; commands for the hosts
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/three-hosts.sh"

# These hosts run udevd.
on() { "$LAB" exec ${evidence:+--timeout 20} "$1" env -u DM_DISABLE_UDEV PATH=/usr/local/sbin:/usr/sbin:/usr/bin sh -ec "$2"; }
between_looks=3
types() { echo "node1# $1" && on node1 "$1" </dev/null; }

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
    for host in $("$LAB" status | cut -f 1); do installs "$host" & jobs="$jobs $!"; done
    for job in $jobs; do wait "$job"; done
    on node3 'ip link set eth1 name unused'
}

cluster() {
    types 'cluster-setup create --write --network eth1 node1:/dev/vdb node2:/dev/vdb --witness node3'
    allows_for_emulation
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

# has_only HOST DISK: no other disk of the host is in the group, or is exported.
has_only() {
    equal "the disks of $1" "$(on "$1" 'vg-tool pvs --noheadings -o pv_name -S "vg_name=vg && pv_name!~etherd"
        awk "{ print \$4 }" /etc/cluster/exports | xargs realpath' | xargs)" "/dev/$2 /dev/$2"
}
# Each leg, with the time at which it last became stale or in sync.
legs() { on node1 'cluster-stat keys xen/mirrors/' | cut -f 4 | jq -r '.legs[] | "\(.volume) \(.current) \(.since)"'; }
