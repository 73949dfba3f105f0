# Sourced after base.sh: hosts as containers with systemd, each a throwaway copy of this machine with $tmp/layers/common on
# top. They share its kernel, which has no Xen, AoE driver or device-mapper. So xl is the tests' own.
# shellcheck shell=sh disable=SC2154,SC2016 # tmp, top and pid are base.sh's; commands for the end
private_mounts
requires systemd-nspawn jq nsenter
common=$tmp/layers/common
mkdir "$tmp/layers" "$tmp/shared"
mount -t tmpfs none "$tmp/layers"
cleanup "umount -R $tmp/layers"
cleanup '[ "$status" = 0 ] || for root in "$tmp"/layers/node?; do journalctl -D "$root/var/log/journal" | grep -E " (aoe|xen|node|cluster)-[a-z]*\[" | tail -n 12; done'
mkdir -p "$common/usr/local/sbin" "$common/opt"
cp -r "$top/tests/lib/mocks" "$common/opt/"
netns switch
for card in eth0 eth1; do ip -n "$(ns switch)" link add "$card" up type bridge; done

# The control groups of this test in which systemd tracks processes. Containers must not share one, or each would wait for
# the other's units of the same name.
groups=$(findmnt -nft cgroup2 -o TARGET | sed "s|\$|$(sed -n 's/^0:://p' /proc/self/cgroup)|"
    sed -n 's|^[0-9]*:name=systemd:|/sys/fs/cgroup/systemd|p' /proc/self/cgroup)

# stand_in PROGRAM COMMANDS: on all hosts. Call it before a_container.
stand_in() { printf '#!/bin/sh\n%s\n' "$2" | install /dev/stdin "$common/usr/local/sbin/$1"; }
for mock in xl xen-cpuid xenstore-read xenstore-watch; do stand_in "$mock" "XL_STATE=/run/xl exec /opt/mocks/$mock \"\$@\""; done

# a_container NODE: sets $root. The host has the cards eth0 and eth1, which are down.
a_container() {
    root=$tmp/layers/$1
    mkdir "$root" "$root.upper" "$root.work"
    mount -t overlay -o "lowerdir=$common:/,upperdir=$root.upper,workdir=$root.work" none "$root" || skip 'needs overlayfs'
    for group in $groups; do
        mkdir "$group/$(ns "$1")" || skip 'needs control groups'
        cleanup "(wait_for 5 find $group/$(ns "$1") -depth -type d -delete)"
    done
    netns "$1"
    for card in eth0 eth1; do
        ip -n "$(ns switch)" link add "$1$card" up master "$card" type veth peer name "$card" netns "$(ns "$1")"
    done
    # Nothing that this machine has enabled may run there.
    rm -rf "$root/etc/systemd/system" "$root"/etc/rc?.d/* "$root/etc/fstab" "$root/etc/resolv.conf"
    mkdir -p "$root/etc/systemd/system" "$root/var/log/journal"
    echo "$1" >"$root/etc/hostname"
    tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
    for unit in vg-keeper.service aoe-boot.service timers.target; do ln -s /dev/null "$root/etc/systemd/system/$unit"; done
}

# on NODE COMMAND
on() { nsenter -a -t "$(pgrep -P "$(cat "$tmp/$1.pid")")" env -i PATH=/usr/local/sbin:/usr/sbin:/usr/bin sh -ec "$2"; }

# boots NODE [NSPAWN-OPTION...]: $tmp/shared is its /mnt.
boots() {
    node=$1
    shift
    start "$node.log" sh -ec 'for group in $1; do echo $$ >"$group/$0/cgroup.procs"; done; shift; exec "$@"' "$(ns "$node")" "$groups" \
        systemd-nspawn -q -b -D "$tmp/layers/$node" -M "$node" --register=no --keep-unit --link-journal=no --resolv-conf=off \
        --network-namespace-path="/run/netns/$(ns "$node")" --capability=CAP_NET_ADMIN --bind "$tmp/shared:/mnt" --console=pipe "$@"
    echo "$pid" >"$tmp/$node.pid"
    # Its disk is thrown away, so it needs no shutdown.
    cleanup "! was_started $pid || pgrep -P $pid | xargs -r kill -KILL"
    wait_for 30 on "$node" "test \$(uname -n) = $node && systemctl is-active basic.target"
}

# state_of NODE ASKED
state_of() { on "$2" 'cluster-stat nodes --json' | jq -r "select(.name == \"$1\").state"; }
