# Sourced by run: two hosts with NVMe/TCP and the watchdog, a witness, and guests with a raid1 of 8 MiB each. Guests with odd
# numbers belong on node1.
# shellcheck shell=sh disable=SC2016,SC2154 # commands for the hosts; variables of the libraries
guests=0
# shellcheck disable=SC2034 # for the libraries
between_looks=5 more_programs=crowd-xl

a_crowd_cluster() {
    hosts_up 3 --no-xen --mem 768 --disk 128M --disk 640M
    cleanup '[ "$status" = 0 ] || on node1 "tail -n 30 /run/*keeper.log; cluster-stat | head -n 60" >&2'
    give_programs node1 node2 node3
    head -c 64 /dev/urandom >"$tmp/key"
    for host in node1 node2 node3; do
        on $host 'umask 077; cat >/etc/cluster/cluster.key' <"$tmp/key"
        # Emulated hosts answer late.
        on $host 'cat >/etc/cluster/cluster.conf' <<'END'
<cluster name="lab" config_version="1"><totem token="5000"/><watchdog timeout="20" quorum_grace="5"/><clusternodes>
<clusternode name="node1" nodeid="1"/><clusternode name="node2" nodeid="2"/><clusternode name="node3" nodeid="3" witness="1"/>
</clusternodes></cluster>
END
    done
    daemon node3 cluster-join cluster-join
    for host in node1 node2; do
        give_seal $host
        on $host 'cd /opt/fivenines; mv crowd-xl xl; cat >xenstore-watch; chmod +x xenstore-watch
            cp xenstore-watch xenstore-list; mkdir -p /etc/xen; sync' <<'END'
#!/bin/sh
[ "${2:-1}" = 1 ] || exec sleep 86400
END
        starts_daemons $host
    done
    await node1 60 'cluster-stat && aoe-stat e0.1'
    await node2 60 'aoe-stat e0.0'
    on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.1'
}

starts_daemons() {
    on "$1" 'modprobe -a i6300esb dm-raid raid1'
    daemon "$1" cluster-join cluster-join
    exports "$1"
    starts_keepers "$1"
}
starts_keepers() { for keeper in vg-keeper xen-keeper; do daemon "$1" $keeper $keeper; done; }

# runs_programs_of FOLDER
runs_programs_of() {
    for host in node1 node2; do
        for keeper in vg-keeper xen-keeper; do stop $host $keeper; done
        tar -C "$1" -c . | on $host 'tar -C /opt/fivenines -x; sync'
        starts_keepers $host
    done
    settles
}

is_in_sync() { on node3 'cluster-stat keys xen/mirrors/' >"$tmp/legs" && ! grep -q '"current":false' "$tmp/legs"; }
# has_guests HOST COUNT: so many have written there.
has_guests() { [ "$(on "$1" 'cd /run/xl; for name in *; do [ ! -s ../guests/$name ] || echo; done' | wc -l)" = "$2" ]; }
settles() {
    wait_for 600 is_in_sync
    for host in node1 node2; do wait_for 120 has_guests $host $((guests / 2)); done
    # New guests count as booting for ten seconds.
    sleep 15
}

# adds_guests COUNT: up to this number.
adds_guests() {
    jobs=
    for host in node1 node2; do
        on $host "set -e; for name in $(seq -s ' ' -f g%g $((guests + ${host#node})) 2 "$1"); do"'
            vg-tool lvcreate -qq -y -an -Zn -m 1 -n $name -L 8M vg /dev/'"$([ $host = node1 ] && echo vdc /dev/etherd/e0.1 || echo etherd/e0.0 /dev/vdc)"'
            printf "%s\n" "name = \"$name\"" "kernel = \"/etc/hosts\"" "memory = 64" "disk = [\"phy:vg/$name,xvda,w\"]" >/etc/xen/$name.cfg
            xen-domctl create $name; xen-domctl enroll $name 2>/run/err || cat /run/err; done; sync' &
        jobs="$jobs $!"
    done
    for job in $jobs; do wait "$job"; done
    guests=$1
    settles
}

# spreads_guests: those with even numbers go back to node2.
spreads_guests() {
    for name in $(seq -f g%g 2 2 "$guests"); do
        on node1 "xen-domctl destroy $name"
        wait "${creation:-}" 2>/dev/null || [ -z "${creation-}" ]
        on node2 "xen-domctl create $name" &
        creation=$!
    done
    wait "$creation"
    creation=
    settles
}
