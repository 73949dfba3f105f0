# Sourced after base.sh: machines for cluster-setup that boot in a moment. Each has its own namespaces, /etc, /var/lib and
# disks, and runs our daemons. mocks/host-tools plays ssh, systemd and the aoe driver. There is no device-mapper, so no
# volume is active: python/volumes.py writes them, and plays a rebuild.
# shellcheck shell=sh disable=SC2154,SC2016 # variables of base.sh; commands for the machines
requires_root
requires losetup jq nsenter unshare ping pgrep
mkdir "$tmp/bin" "$tmp/disks"
for tool in on-machine ssh systemctl plug-disk aoe-stat aoe-discover fence_outlet uname apt-get modprobe hostnamectl vg-tool reboot smartctl udevadm; do
    ln -s "$top/tests/lib/mocks/host-tools" "$tmp/bin/$tool"
done
for tool in xl xen-cpuid xenstore-read xenstore-watch; do ln -s "$top/tests/lib/mocks/$tool" "$tmp/bin/"; done
export PATH="$tmp/bin:$PATH:$top/scripts/sbin" FENCE_PATH="$tmp/bin" LIB="$top/tests/lib" XL_STATE=/run/xl XL_LOGS=/run VG_TOOL="$BIN/vg-tool"
netns switch
for card in eth0 eth1; do ip -n "$(ns switch)" link add "$card" up type bridge; done

# on NUMBER COMMAND
on() { on-machine "$@"; }

# a_disk NUMBER: plug-disk gives it to a machine.
a_disk() {
    truncate -s 64M "$tmp/disk$1"
    ln -s "$(losetup -f --show "$tmp/disk$1")" "$tmp/disks/$1"
    cleanup "losetup -d $(readlink "$tmp/disks/$1")"
}

# a_machine NUMBER: it is called nodeN, and has 192.0.2.N on eth0 and 10.0.0.N on eth1. Its blank disk is /dev/sdN.
a_machine() {
    a_disk "$1"
    mkdir "$tmp/machine$1"
    echo "$1" >"$tmp/machine$1/disks"
    echo "00005e00531$1" >"$tmp/machine$1/mac"
    netns "machine$1"
    cleanup "switches_off $1"
    for card in 0 1; do
        ip -n "$(ns switch)" link add "m$1eth$card" up type veth peer name "eth$card" address "00:00:5e:00:53:$card$1" netns "$(ns "machine$1")"
    done
    printf '%s\n' "address add 192.0.2.$1/24 dev eth0" "address add 10.0.0.$1/24 dev eth1" 'link set eth0 up' 'link set eth1 up' |
        ip -n "$(ns "machine$1")" -b -
    installs "$1" "node$1"
}

# installs NUMBER NAME: a machine that is off gets a new system, and boots.
installs() {
    home=$tmp/machine$1
    rm -rf "${home:?}/etc" "${home:?}/lib" "${home:?}/work"
    mkdir -p "$home/etc/cluster" "$home/lib/aoe-vblade" "$home/work"
    echo "$2" >"$home/etc/hostname"
    for number in 1 2 3 4 5 6 7; do echo "192.0.2.$number node$number"; done >"$home/etc/hosts"
    boots "$1"
}

boots() {
    connects "$1"
    echo on >"$tmp/outlet$1"
    start "machine$1.log" ip netns exec "$(ns "machine$1")" unshare -mu sh -ec 'home=$TEST_FOLDER/machine$0
        mount -t overlay -o "lowerdir=/etc,upperdir=$home/etc,workdir=$home/work" none /etc
        mount --bind "$home/lib" /var/lib
        mount -t tmpfs none /run
        mkdir -p /run/sys /run/dev/etherd /run/dev/disk/by-id
        mount --bind /sys /run/sys
        for folder in block dev/block devices/virtual/block; do mount -t tmpfs none /sys/$folder; done
        cp -a /dev/null /dev/zero /dev/urandom /dev/stdin /dev/fd /run/dev
        mount --bind /run/dev /dev
        rm -rf /etc/lvm
        hostname -F /etc/hostname
        echo "$0" >/run/machine
        cat /proc/sys/kernel/random/uuid >/run/boot
        for disk in $(cat "$home/disks"); do plug-disk "$disk"; done
        systemctl start fivenines.target
        echo up
        exec sleep infinity' "$1"
    wait_for 10 grep -x up "$tmp/machine$1.log"
    echo "$pid" >"$tmp/machine$1/pid"
}

switches_off() {
    [ -e "$tmp/machine$1/pid" ] || return 0
    rm "$tmp/machine$1/pid"
    echo off >"$tmp/outlet$1"
    disconnects "$1"
    wait_for 10 ends_all "$1"
}
ends_all() { ! ip netns pids "$(ns "machine$1")" | grep . >"$tmp/pids" || { xargs kill -KILL <"$tmp/pids" && false; }; }

connects() { for card in eth0 eth1; do ip -n "$(ns switch)" link set "m$1$card" master $card; done; }
disconnects() { for card in eth0 eth1; do ip -n "$(ns switch)" link set "m$1$card" nomaster; done; }

# The drivers of all machines notice which disks have come and gone.
discover() {
    askers=
    for machine in "$tmp"/machine?/pid; do
        machine=${machine%/pid}
        on "${machine##*machine}" '[ ! -e /etc/cluster/exports ] || aoe-discover' &
        askers="$askers $!"
    done
    for asker in $askers; do wait "$asker"; done
}
