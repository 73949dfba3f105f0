# Sourced after halves.sh: three hosts that fence each other, with keepers, and guests that write records. Host N exports
# its vdc as e0.N.
# shellcheck shell=sh disable=SC2154,SC2016 # top, tmp and LAB are the other libraries'; commands for the hosts
hosts='node1 node2 node3'
# A power switch is quicker than the watchdog. A test sets this to `watchdog' if the way of fencing makes a difference.
fencing=${FENCING:-switch}

show() { on "$1" 'tail -n 25 /run/*keeper.log /run/cluster-join.log; cluster-stat; cat /proc/mdstat; dmesg | tail'; }
# three_hosts [OPTION...]: the options are for lab up.
# shellcheck disable=SC2120
three_hosts() {
    hosts_up 3 --no-xen --disk 128M --disk "${disk_size:-128M}" "$@"
    cleanup '[ "$status" = 0 ] || for host in $hosts; do show $host || :; done'
    # shellcheck disable=SC2086 # a list of names
    give_programs $hosts && give_scripts $hosts
    [ "$fencing" = watchdog ] || a_power_switch
    head -c 64 /dev/urandom >"$tmp/cluster.key"
    chmod 600 "$tmp/cluster.key"
    {
        echo '<cluster name="lab" config_version="1"><totem token="5000"/><fence_daemon boot_delay="20" post_join_delay="120"/>'
        [ "$fencing" = switch ] || echo '<watchdog timeout="20" quorum_grace="15"/>'
        echo '<clusternodes>'
        for host in $hosts; do
            echo "<clusternode name='$host' nodeid='${host#node}'>"
            [ "$fencing" = watchdog ] || echo "<fence><method name='power'><device name='switch' plug='$host' action='off'/><proof/></method></fence>"
            echo '</clusternode>'
        done
        echo '</clusternodes><fencedevices><fencedevice name="switch" agent="fence_lab" ip="192.168.100.254"/></fencedevices></cluster>'
    } >"$tmp/cluster.conf"
    for host in $hosts; do
        tar -C "$tmp" -c cluster.conf cluster.key | on "$host" 'tar -C /etc/cluster -x'
        [ "$fencing" = switch ] || give_seal "$host"
        joins "$host"
    done
    for host in $hosts; do await "$host" 60 cluster-stat; done
    # shellcheck disable=SC2086
    give_guests $hosts
    for host in $hosts; do
        daemon "$host" xen-keeper xen-keeper
        await "$host" 30 'aoe-discover && [ $(aoe-stat | wc -l) = 2 ]'
    done
    await node1 60 '[ $(cluster-stat keys xen/host/ | grep -c macs) = 3 ]'
}

joins() {
    on "$1" "modprobe aoe aoe_deadsecs=${dead_seconds:-30} aoe_iflist=eth1; [ $fencing = switch ] || modprobe i6300esb"
    daemon "$1" cluster-join env FENCE_PATH=/opt/fivenines cluster-join
    daemon "$1" target "$(target_of "$1" "${1#node}")"
}

# all_hosts_run: the hosts that are off boot, and start their daemons.
all_hosts_run() { wait_for 60 are_all_back; }
# A sealed host resets when it learns of its fencing, so another one may be off at each look.
are_all_back() {
    are_off=$("$LAB" status | awk '$2 == "off" { print $1 }')
    for host in $are_off; do "$LAB" start --no-wait "$host"; done
    for host in $are_off; do starts_daemons "$host"; done
    for host in $hosts; do
        on "$host" 'cluster-stat --json | jq -e ".votes == 3" && aoe-discover && [ $(aoe-stat | grep -c up) = 2 ]' || return
    done
}
# starts_daemons HOST: on one that boots. If it was `reinstalled', it has lost what its exports had noted.
starts_daemons() {
    "$LAB" wait "$1" ready
    ! rm "$tmp/reinstalled.$1" 2>/dev/null || on "$1" 'rm -r /var/lib/aoe-vblade'
    joins "$1"
    on "$1" 'modprobe raid1'
    daemon "$1" vg-keeper vg-keeper
    daemon "$1" xen-keeper xen-keeper
}
is_reinstalled() { touch "$tmp/reinstalled.$1"; }

# two_guests DB-OPTION...: web mirrors its disk over node1 and node2, and db has one volume. Both run on node1.
two_guests() {
    on node1 "set -e; vg-tool lvcreate -n virgin -L 8M vg /dev/vdc; mkfs.ext4 -q /dev/vg/virgin; mount /dev/vg/virgin /mnt
        debootstrap /mnt; umount /mnt; domu-new web --guest-mirror --from vg/virgin --size 24M --disks /dev/vdc,/dev/etherd/e0.2 --no-enroll
        vg-tool lvremove -y vg/virgin
        vg-tool lvcreate -y -n db -L 24M $*; mkfs.ext4 -q /dev/vg/db; vg-tool lvchange -an vg/db
        sed 's/\"web\"/\"db\"/; /^vif/d; /^uuid/d; s|^disk.*|disk = [\"phy:vg/db,xvda,w\"]|' /etc/xen/web.cfg >/etc/xen/db.cfg
        xen-domctl create web; xen-domctl create db"
}

# begins_to_write HOST GUEST: $tmp/GUEST.log gets the number and the time of each record that is acknowledged.
begins_to_write() {
    start "$2.log" "$LAB" exec -n "$1" sh -c "echo \$\$ >/run/$2.pid; exec records write --interval-ms 100 /run/guests/$2/records"
    goes_on "$2"
}
acknowledged() { awk '$1 == "record" && NF == 3 { last = $2 } END { print last + 0 }' "$tmp/$1.log"; }
has_written() { [ "$(acknowledged "$1")" -ge "$2" ]; }
goes_on() { wait_for 60 has_written "$1" $(($(acknowledged "$1") + 5)); }

# homes HOST GUEST: the hosts of the guest's copies, as that host has them. `old:' marks a stale one.
homes() {
    on "$1" 'cluster-stat keys xen/' | cut -f 4 | jq -r --arg volume "vg/$2_" '(.copies? // [])[], (.legs? // [])[]
        | select(.volume | startswith($volume)) | (if .current then "" else "old:" end) + .home' | sort | xargs
}
are_on() { [ "$(homes "$1" "$2")" = "$3" ]; }
