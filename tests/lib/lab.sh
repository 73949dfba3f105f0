# Sourced after base.sh by the tests on real hosts: a lab of their own, and ours and Debian's
# programs side by side on its hosts.
# shellcheck shell=sh disable=SC2154 # tmp and top are base.sh's
LAB_DIR=$tmp/lab
LAB=$top/tests/lab/lab
export LAB_DIR LAB_OWNER=$$
# See tests/lab/src/no_space.rs. With this status, tests/run blames the machine.
trap 'echo "FAIL: an emulator has paused, because this machine had no space for a disk" >&2; exit 79' USR1
# Each look starts programs on an emulated host, and would take the processor from what is waited for.
# shellcheck disable=SC2034 # base.sh's wait_for reads it
between_looks=1
# What runs on the hosts is the optimised build.
lab_bin=${LAB_PROGRAMS:-$top/target/lab}
# A test that needs AoE sets this variable before it starts a host, and says why.
transport=${TRANSPORT:-nvme}
# shellcheck disable=SC2034 # for examples.sh
example_host=node1
guest_arguments=$(cat "$top/tests/lab/image/guest/arguments")
. "$top/tests/lib/equal-legs.sh"
. "$top/tests/lib/orderly.sh"

# hosts_up N [OPTION...]: boot hosts; at the end of the test their mirrors are checked, and they are taken down.
hosts_up() {
    requires_root
    [ -n "${LAB_PROGRAMS-}" ] || (cd "$top" && cargo build -q --profile lab --workspace --exclude cluster-sim --bins)
    cleanup "$LAB down"
    # shellcheck disable=SC2016 # for the end of the test
    cleanup '[ -z "$evidence" ] || "$top/tests/lab/last-words" "$evidence/lab"'
    "$LAB" up "$@"
    # shellcheck disable=SC2034 # for base.sh
    last_check=mirrors_hold
    # It is built now, and cargo need not check that before each command.
    export LAB_BIN="${LAB_BIN:-$top/target/static/x86_64-unknown-linux-gnu/static/nines-lab}"
}

mirrors_hold() { legs_in_sync_are_equal && hand_overs_cost_nothing; }

# give_programs NODE...: ours into /opt/fivenines, which stands first in the PATH of `on`. A test names those that few need
# in $more_programs.
more_programs=
give_programs() {
    # shellcheck disable=SC2046,SC2086 # a list of names
    tar -C "$lab_bin" -cf "$tmp/programs.tar" aoe-vblade aoe-discover aoe-flush aoe-interfaces aoe-stat aoe-warm \
        cluster-join cluster-stat cluster-conf cluster-fence cluster-leave clvm-lock vg-keeper vg-tool xen-domctl xen-keeper fence_lab \
        $([ "$transport" = aoe ] || echo nvme-disks) $more_programs
    for node in "$@"; do
        "$LAB" push "$node" "$tmp/programs.tar" /run/programs.tar
        "$LAB" exec "$node" sh -c 'mkdir -p /opt/fivenines && tar -C /opt/fivenines -xf /run/programs.tar && rm /run/programs.tar && sync'
    done
}

# give_volume_tests NODE: tests/lab/volumes becomes its /run/volumes.
give_volume_tests() {
    cp -r "$top/tests/lab/volumes" "$tmp/"
    cc -Wall -Werror -shared -fPIC -o "$tmp/volumes/calls.so" "$tmp/volumes/calls.c"
    tar -C "$tmp" -c volumes | on "$1" 'tar -C /run -x'
}

# on NODE COMMAND: a shell command there, ours before Debian's in the PATH. After a failure the host may hang, and must not
# hold the clean-up up.
on() {
    node=$1
    shift
    [ -z "$evidence" ] || command_seconds=20
    "$LAB" exec ${command_seconds:+--timeout "$command_seconds"} "$node" sh -c "PATH=/opt/fivenines:\$PATH; export LVM_SUPPRESS_FD_WARNINGS=1; $*"
}

# await NODE SECONDS COMMAND: waits until the command succeeds there.
await() {
    await_node=$1 await_seconds=$2
    shift 2
    wait_for "$await_seconds" on "$await_node" "$*"
}

# has_started NODE: waits for the end of the boot, on a host with systemd.
has_started() { await "$1" 60 "timeout 120 systemctl is-system-running --wait | grep -E 'running|degraded'"; }

# daemon NODE NAME COMMAND: started there in the background, its log in /run/NAME.log.
daemon() {
    node=$1 name=$2
    shift 2
    on "$node" "setsid $* >>/run/$name.log 2>&1 </dev/null & echo \$! >/run/$name.pid"
}

# stop NODE NAME [SIGNAL]: end a daemon and wait until it is gone.
stop() {
    on "$1" "pid=\$(cat /run/$2.pid); kill -${3:-TERM} \$pid; while kill -0 \$pid 2>/dev/null; do :; done"
}

# a_cluster NODE...: one key and cluster.conf on these hosts, and cluster-join running. Only a person can fence.
a_cluster() {
    head -c 64 /dev/urandom >"$tmp/key"
    {
        echo '<cluster name="lab" config_version="1">'
        [ $# != 2 ] || echo '<cman two_node="1" expected_votes="1"/>'
        # Emulated hosts on a busy machine answer late. That must not look like a loss.
        echo '<totem token="5000"/>'
        echo '<clusternodes>'
        for node in "$@"; do
            echo "<clusternode name=\"$node\" nodeid=\"${node#node}\"><fence/></clusternode>"
        done
        echo '</clusternodes></cluster>'
    } >"$tmp/cluster.conf"
    for node in "$@"; do
        on "$node" 'umask 077; cat >/etc/cluster/cluster.key' <"$tmp/key"
        on "$node" 'cat >/etc/cluster/cluster.conf' <"$tmp/cluster.conf"
        daemon "$node" cluster-join cluster-join
    done
    for node in "$@"; do
        await "$node" 60 cluster-stat
    done
}

# allows_for_emulation: for a cluster that cluster-setup has made. Emulated hosts on a busy machine answer late.
allows_for_emulation() {
    on node1 'cluster-conf show' | sed '1 { s/config_version="[0-9]*"/config_version="9"/; s|>.*|><totem token="5000"/>| }' |
        on node1 'cluster-conf update -'
}

# a_power_switch: all hosts hang on it. It takes a second.
a_power_switch() {
    mkfifo "$tmp/ready"
    "$LAB" net "$LAB" power --delay 1000 --ready-fd 3 >"$tmp/power.log" 2>&1 3>"$tmp/ready" </dev/null &
    power_switch=$!
    cleanup "end $power_switch"
    read -r _ <"$tmp/ready"
}

# give_seal NODE: the sh of these hosts would run busybox's ip.
give_seal() { on "$1" 'sed "1s|/bin/sh|/bin/bash|" >/etc/cluster/seal; chmod +x /etc/cluster/seal' <"$top/scripts/dist/seal"; }

# switch up|down: the one switch of both networks.
switch() { for bridge in public storage; do "$LAB" net ip link set $bridge "$1"; done; }

# loses_frames NODE: one frame in ten is lost on its storage link, in each direction.
loses_frames() {
    "$LAB" net nft "add table bridge lossy; add chain bridge lossy frames { type filter hook forward priority 0; }
        add rule bridge lossy frames iifname n${1#node}eth1 meta random < 429496730 drop
        add rule bridge lossy frames oifname n${1#node}eth1 meta random < 429496730 drop"
}
loses_no_frames() { "$LAB" net nft delete table bridge lossy; }

# target_of NODE SLOT: prepares the export of its vdc, and prints the daemon's command.
target_of() {
    if [ "$transport" = aoe ]; then
        echo "aoe-vblade --control /run/aoe-vblade/0.sock 0 $2 eth1 /dev/vdc"
    else
        on "$1" "cd /etc/cluster; [ -e exports ] || echo 0 $2 eth1 /dev/vdc >exports; echo nvme >transport; sync" </dev/null
        echo nvme-disks
    fi
}
# exports NODE: its disk, for the other hosts.
exports() { daemon "$1" target "$(target_of "$1" $((${1#node} - 1)))"; }
# also_exports NODE SHELF SLOT DEVICE: one more disk, on a shelf other than 0.
also_exports() {
    if [ "$transport" = aoe ]; then
        daemon "$1" "e$2.$3" aoe-vblade --control "/run/aoe-vblade/e$2.$3.sock" "$2" "$3" eth1 "$4"
    else
        edit_exports "$1" "\$a $2 $3 eth1 $4"
    fi
}
# ends_export NODE SHELF SLOT: the host's other exports stay.
ends_export() {
    if [ "$transport" = aoe ]; then
        stop "$1" "$([ "$2" = 0 ] && echo target || echo "e$2.$3")"
    else
        edit_exports "$1" "/^$2 $3 /d"
        await "$1" 30 "! ls /sys/kernel/config/nvmet/subsystems | grep -F ':e$2.$3+'"
    fi
}
# edit_exports NODE SED-SCRIPT: SIGHUP would end an nvme-disks that is not ready yet.
edit_exports() {
    await "$1" 30 'nvme-disks --list'
    on "$1" "sed -i '$2' /etc/cluster/exports && sync -f /etc/cluster/exports && kill -HUP \$(pidof nvme-disks)"
}

# a_mirror_group: node1 and node2 export a disk each, and a_mirror is on them.
a_mirror_group() {
    for node in node1 node2; do
        on "$node" 'modprobe aoe aoe_deadsecs=8 && aoe-interfaces eth1'
        exports "$node"
    done
    a_mirror
}

# a_mirror: the group vg is over both disks. Volumes m0 and m1 lie on one disk each, with a guest's system mirrored over
# them.
a_mirror() {
    await node1 30 'aoe-discover && aoe-stat e0.1'
    await node2 30 'aoe-discover && aoe-stat e0.0'
    on node1 "vg-tool pvcreate /dev/vdc /dev/etherd/e0.1 && vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.1
        vg-tool lvcreate -n m0 -L 32M vg /dev/vdc && vg-tool lvcreate -n m1 -L 32M vg /dev/etherd/e0.1
        /usr/lib/fivenines/make-guest /dev/vg/m0 /dev/vg/m1 && vg-tool vgchange -an vg"
}

# a_domain NAME: the file of a domain on these volumes, on both hosts.
a_domain() {
    for node in node1 node2; do
        on "$node" "mkdir -p /etc/xen/auto; cat >/etc/xen/auto/$1" <<END
kernel = "/boot/vmlinuz-xenU"
memory = 128
name = "$1"
disk = [ 'phy:vg/m0,sda1,w', 'phy:vg/m1,sda2,w' ]
root = "/dev/md0 ro"
extra = "$guest_arguments"
END
    done
}

# Each of Xen's hotplug scripts opens this file first.
hotplug_log=/var/log/xen/xen-hotplug.log
no_hotplug_script_has_run() {
    on "$1" "[ ! -e $hotplug_log ]" ||
        fail "a hotplug script has run on $1. If Debian has changed it, see crates/xen-host/src/hotplug/scripts.rs"
}

# last NODE NAME: the last record that the guest has reported there as durable.
last() { on "$1" "cat /var/log/xen/console/guest-$2*.log | sed -n 's/.*record \([0-9]*\) .*/\1/p' | tail -n 1"; }
passes() { [ "$(last "$1" "$2")" -ge "$3" ]; }
# writes NODE NAME: the guest runs there, and goes on with its records.
writes() { wait_for 240 passes "$1" "$2" $(($(last "$1" "$2") + 20)); }
# copies NODE NAME: the domain's current copies.
copies() { on "$1" "xen-domctl copies $2 --json" | jq -r 'select(.current) | .volume' | tr '\n' ' '; }
current() { [ "$(copies "$1" "$2")" = "$3" ]; }
