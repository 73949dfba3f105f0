# Sourced after lab.sh by the tests on three stock Debian hosts with systemd and Xen, which get our packages.
# shellcheck shell=sh disable=SC2154,SC2016,SC2034 # variables of the other libraries; commands for the hosts

# These hosts run udevd.
on() { "$LAB" exec ${evidence:+--timeout 20} "$1" env -u DM_DISABLE_UDEV PATH=/usr/local/sbin:/usr/sbin:/usr/bin sh -ec "$2"; }
# types NODE COMMANDS
types() {
    echo "$2" | sed "s/^/$1# /"
    on "$1" "cd; $2" </dev/null
}
# Each look takes seconds from a host.
between_looks=10
is_well() { on "$1" 'cluster-stat --check'; }

# on_all FUNCTION
on_all() {
    "$1" node1 &
    first=$!
    "$1" node2 &
    "$1" node3
    wait $!
    wait "$first"
}

# What the README takes for granted: names and a bridge.
prepares() {
    has_started "$1"
    on "$1" "hostnamectl hostname $1
        for n in 1 2 3; do echo 192.168.100.\$n node\$n; done | sed 's/.* $1/127.0.1.1 $1/' >>/etc/hosts
        cat >/etc/network/interfaces.d/lab; ifup -a" <<END
auto xenbr0
iface xenbr0 inet static
    address 192.168.100.${1#node}/24
    bridge_ports eth0
    bridge_fd 0
END
}
# The lab sends /run/*.log out of a host, so its journal is in the evidence also after a reset.
sends_journal() {
    on "$1" 'cat >/etc/systemd/system/lab-journal.service; systemctl -q enable --now lab-journal' <<'END'
[Service]
ExecStart=journalctl --follow --no-tail --boot --no-hostname _TRANSPORT=stdout _TRANSPORT=syslog _TRANSPORT=journal
StandardOutput=file:/run/journal.log

[Install]
WantedBy=sysinit.target

[Unit]
DefaultDependencies=no
After=systemd-journald.service
END
}
# stock_hosts_up SYSTEM DISK-SIZE
stock_hosts_up() {
    hosts_up 3 --system "$1" --mem 1536 --disk 3G --disk "$2"
    cleanup '[ "$status" = 0 ] || for host in node1 node2; do on $host "cluster-stat; journalctl -n 60 || :"; done'
    "$LAB" net ip address add 192.0.2.254/24 dev public
    on_all prepares
    on_all sends_journal
}

# installs NODE: the packages in $tmp/packages.
installs() {
    tar -C "$tmp/packages" -c . | on "$1" 'tar -C /root -x --no-overwrite-dir'
    types "$1" "$(readme_block 'apt-get -y install')" >"$tmp/$1.log" 2>&1 || fail "$(cat "$tmp/$1.log")"
}
builds_packages() { COMPRESSION=1 "$top/scripts/package" --from "file://$top" --built "$lab_bin" --out "$tmp/packages" >/dev/null 2>&1; }
installs_packages() {
    builds_packages
    on_all installs
}
