#!/bin/sh
# The README's two hosts, as containers with systemd: from the packages to a cluster, a restart of daemons, and a reboot.
# They share this machine's kernel, which has no Xen, AoE driver or device-mapper. So xl and vg-tool are the tests' own.
# shellcheck disable=SC2016 # commands for the hosts, and for the end
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
requires systemd-nspawn dpkg-deb jq nsenter
netns node1
netns node2
veth node1 node2
COMPRESSION=1 "$top/scripts/package" --built "$BIN" --out "$tmp/shared" >/dev/null 2>&1
mkdir "$tmp/layers"
mount -t tmpfs none "$tmp/layers"
cleanup "umount -R $tmp/layers"

init_of() { pgrep -P "$(cat "$tmp/$1.pid")"; }
# on NODE COMMAND
on() { nsenter -a -t "$(init_of "$1")" env -i PATH=/opt/xen:/usr/sbin:/usr/bin XL_STATE=/run/xl VG_STATE=/mnt/vg VG_HOST="$1" sh -ec "$2"; }
boots() {
    start "$1.log" systemd-nspawn -q -b -D "$tmp/layers/$1" -M "$1" --register=no --keep-unit --link-journal=no --resolv-conf=off \
        --network-namespace-path="/run/netns/$(ns "$1")" --bind "$tmp/shared:/mnt" --console=pipe
    echo "$pid" >"$tmp/$1.pid"
    wait_for 30 on "$1" 'systemctl is-active basic.target'
}
has_ended() { ! running "$(cat "$tmp/$1.pid")"; }
cleanup '[ "$status" = 0 ] || for host in node1 node2; do journalctl -D "$tmp/layers/$host/var/log/journal" | grep -E "xen|drain|cluster" | tail -n 60; done'

for host in node1 node2; do
    root=$tmp/layers/$host
    mkdir "$root" "$root.upper" "$root.work"
    mount -t overlay -o "lowerdir=/,upperdir=$root.upper,workdir=$root.work" none "$root" || skip 'needs overlayfs'
    ip -n "$(ns "$host")" address add "10.0.0.${host#node}/24" dev eth1
    # Nothing that this machine has enabled may run there.
    rm -rf "$root/etc/systemd/system" "$root"/etc/rc?.d/* "$root/etc/fstab"
    mkdir -p "$root/etc/systemd/system.conf.d" "$root/etc/systemd/system" "$root/var/log/journal"
    echo "$host" >"$root/etc/hostname"
    tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
    printf '127.0.0.1 localhost\n10.0.0.1 node1\n10.0.0.2 node2\n' >"$root/etc/hosts"
    cp -r "$top/tests/lib/mocks" "$root/opt/xen"
    printf '[Manager]\nDefaultEnvironment=PATH=/opt/xen:/usr/sbin:/usr/bin XL_STATE=/run/xl VG_STATE=/mnt/vg VG_HOST=%s\n' "$host" \
        >"$root/etc/systemd/system.conf.d/test.conf"
    for unit in vg-keeper.service aoe-boot.service timers.target; do ln -s /dev/null "$root/etc/systemd/system/$unit"; done
    truncate -s 8M "$root/var/disk"
    boots "$host"
done

echo "the README's commands"
on node1 "$(readme_block cluster.key | sed 's|^scp .*|cp -rp /etc/cluster /mnt/|')"
on node2 'cp -rp /mnt/cluster /etc/'
for host in node1 node2; do
    on "$host" "cd /mnt; $(readme_block fivenines.target | sed 's/^apt-get -y install/dpkg --force-depends -i/; /xendomains/d; s|/dev/md3|/var/disk|')" >/dev/null
done
# This pair has no fence devices, so cluster-stat warns of that once a domain is enrolled.
is_well() { on "$1" 'cluster-stat --check --json' | jq -e 'all(.findings[].cause; startswith("no-fencing "))' >/dev/null; }
wait_for 30 is_well node1
on node1 'aoe-stat --interface eth1' | grep -q 'e0\.2 .* up' || fail "node2's disk is not exported"
setup() { on node1 'node-setup --check' 2>&1 | grep 'e0\.. .*exported' | xargs; }
on node1 'echo 0 7 eth1 /var/none >>/etc/cluster/exports; systemctl reload aoe-vblade'
equal 'node-setup' "$(setup)" 'ok e0.1 is exported FIX e0.7 of /etc/cluster/exports is not exported'
equal 'the priority of a line in the journal' "$(on node1 'journalctl -u cluster-join -o json' | jq -r 'select(.MESSAGE | test("node node1 of")).PRIORITY')" 5

echo 'a domain, and what xl leaves running for it, outlive a restart of the daemons'
runs() { on "$1" 'test -e /run/xl/domains/web'; }
for host in node1 node2; do on "$host" ': >/boot/kernel'; done
wait_for 30 on node1 'cluster-stat keys xen/host/ | grep -c room | grep -x 2'
on node1 "printf 'name = \"web\"\nkernel = \"/boot/kernel\"\nmemory = 64\ndisk = [ \"phy:vg/spare,xvda,w\" ]\n' >/root/web
    sed -i 's|^set -eu|&; [ \"\$1\" != create ] \|\| setsid sleep 600 </dev/null >/dev/null 2>\&1 \&|' /opt/xen/xl
    xen-domctl enroll /root/web --prefer node1" >/dev/null
wait_for 30 runs node1
on node1 'systemctl restart xen-keeper xen-receive node-drain cluster-join; pgrep -fx "sleep 600" >/dev/null'
wait_for 30 is_well node1
runs node1

echo "the scrub's timer is set, and its service runs"
on node1 'systemctl is-active xen-scrub.timer && systemctl start xen-scrub.service' >/dev/null
equal 'its last run' "$(on node1 'systemctl show -P ConditionResult -P ExecMainStatus xen-scrub.service' | sort | xargs)" '0 yes'

echo 'a reboot moves it away first, leaves the cluster, and takes it back'
on node1 'systemctl poweroff' || :
wait_for 60 has_ended node1
runs node2 || fail "$(cat "$tmp/node1.log")"
equal 'node1, as node2 sees it' "$(on node2 'cluster-stat nodes --json' | jq -r 'select(.name == "node1").state')" left
boots node1
wait_for 60 runs node1
wait_for 30 is_well node2
