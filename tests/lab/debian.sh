#!/bin/sh
# The README's walk on two stock Debian hosts with systemd and Xen, from the packages alone. Then each host is rebooted,
# both lose their power, and one dies: the cases of fivenines-trouble(7). The walk's commands are read from the README.
# debootstrap has run on this machine: see lab/image/build-system.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
requires_root
system=$("$top/tests/lab/image/extra" system)

# These hosts run udevd.
on() { "$LAB" exec "$1" env -u DM_DISABLE_UDEV PATH=/usr/local/sbin:/usr/sbin:/usr/bin sh -ec "$2"; }
step() { echo "== $*, after $(($(date +%s) - began)) s"; }
# types NODE COMMANDS
types() {
    echo "$2" | sed "s/^/$1# /"
    on "$1" "cd; $2" </dev/null
}
# Each look takes seconds from a host.
between_looks=10
# This pair has no fence devices, so cluster-stat warns of that once a domain is enrolled.
is_well() { on "$1" 'cluster-stat --check --json' | jq -e 'all(.findings[].cause; startswith("no-fencing "))' >/dev/null; }
answers() { "$LAB" net ping -c 1 -W 5 192.0.2.10; }
asked=node1
host_of_web() { on "$asked" 'xen-domctl list --cluster --json' | jq -r 'select(.name == "web").host'; }
# Xen's console takes keys only from a terminal.
in_guest() { "$top/tests/lab/guest-login" "$password" "$1" "$LAB" exec "$(host_of_web)" script -qc 'xen-domctl console web' /dev/null; }
this_boot='cat /proc/sys/kernel/random/boot_id'
all_is_well() {
    # A guest that boots while its mirror is filled takes a quarter of an hour.
    wait_for 400 answers
    wait_for 150 is_well node1
    wait_for 30 is_well node2
    for host in node1 node2; do
        equal "failed units of $host" "$(on "$host" 'systemctl --failed --no-legend')" ''
        equal "arrays of $host" "$(on "$host" 'grep -o "^md[0-9]*" /proc/mdstat')" md3
    done
}
# comes_back NODE OTHER: a host of the lab stays off after a reset. The guest answers meanwhile.
comes_back() {
    "$LAB" wait "$1" off --timeout 1800
    wait_for 10 answers
    equal "$1, as $2 sees it" "$(on "$2" 'cluster-stat nodes --json' | jq -r "select(.name == \"$1\").state")" left
    "$LAB" start "$1"
    all_is_well
}

began=$(date +%s)
hosts_up 2 --system "$system" --mem 1536 --disk 5G
cleanup '[ "$status" = 0 ] || for host in node1 node2; do on $host "cluster-stat; journalctl -n 60 || :"; done'
"$LAB" net ip address add 192.0.2.254/24 dev public
COMPRESSION=1 "$top/scripts/package" --from "file://$top" --built "$lab_bin" --out "$tmp/packages" >/dev/null 2>&1

step 'what the README takes for granted: names, networks and a spare disk'
prepares() {
    has_started "$1"
    tar -C "$tmp/packages" -c . | on "$1" 'tar -C /root -x --no-overwrite-dir'
    on "$1" "hostnamectl hostname $1
        printf '10.0.0.1 node1\n10.0.0.2 node2\n' >>/etc/hosts
        cat >/etc/network/interfaces.d/lab; ifup -a
        mdadm --quiet --create /dev/md3 --run --force --level 1 --raid-devices 1 --homehost any --name 3 /dev/vdb" <<END
auto xenbr0 eth1
iface xenbr0 inet static
    address 192.168.100.${1#node}/24
    bridge_ports eth0
    bridge_fd 0
iface eth1 inet static
    address 10.0.0.${1#node}/24
END
}
prepares node1 &
prepares node2
wait $!

step 'the README'
types node1 "$(readme_block cluster.key)"
types node1 "$(readme_block fivenines.target)" >"$tmp/install.log" &
types node2 "$(readme_block fivenines.target)"
wait $! || fail "$(cat "$tmp/install.log")"
step 'the guest'
types node1 "$(readme_block domu-new)" | tee "$tmp/walk.log"
password=$(sed -n 's/^web: the password of root is //p' "$tmp/walk.log")
[ -n "$password" ] || fail 'domu-new has failed'
all_is_well
boot=$(in_guest "echo remembered >note; sync; $this_boot")

step 'it moves'
if [ "$(host_of_web)" = node1 ]; then from=node1 to=node2; else from=node2 to=node1; fi
# Under emulation each 100 MiB add a minute to a move.
types "$from" 'xen-domctl mem-set web 160'
types "$from" "xen-domctl migrate web $to"
equal 'its host' "$(host_of_web)" "$to"
all_is_well

step "$to is rebooted"
on "$to" reboot || :
comes_back "$to" "$from"

step "$from is upgraded and rebooted"
types "$to" "rolling-upgrade --reboot 'apt-get -y install --reinstall /root/fivenines-*.deb >/root/log 2>&1'" &
comes_back "$from" "$to"
wait $!
equal "the guest's boot" "$(in_guest "$this_boot")" "$boot"

step 'both lose their power'
"$LAB" kill node1 &
"$LAB" kill node2
wait $!
"$LAB" start --no-wait node1
"$LAB" start node2
all_is_well
equal "the guest's file" "$(in_guest 'cat note')" remembered

step "the guest's host dies"
if [ "$(host_of_web)" = node1 ]; then dead=node1 asked=node2; else dead=node2 asked=node1; fi
"$LAB" kill "$dead"
await "$asked" 30 "cluster-stat | grep 'cluster-fence --ack $dead'"
types "$asked" 'cluster-stat || :'
types "$asked" "cluster-fence --ack $dead --yes"
wait_for 400 answers
types "$asked" 'xen-domctl list --cluster; xen-domctl explain web'
equal "the guest's file" "$(in_guest 'cat note')" remembered
step 'all is done'
