#!/bin/sh
# A pair that is made by hand as in fivenines(7), as containers with systemd: from the packages to a cluster, a restart and a
# stop of the daemons, and a reboot.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/containers.sh"
requires dpkg-deb restic
COMPRESSION=1 "$top/scripts/package" --built "$BIN" --out "$tmp/shared" >/dev/null 2>&1
stand_in vg-tool 'XL_STATE=/run/xl VG_STATE=/mnt/vg VG_HOST=$(uname -n) exec /opt/mocks/vg-tool "$@"'
has_ended() { ! running "$(cat "$tmp/$1.pid")"; }

for host in node1 node2; do
    a_container "$host"
    printf '127.0.0.1 localhost\n10.0.0.1 node1\n10.0.0.2 node2\n' >"$root/etc/hosts"
    truncate -s 8M "$root/var/disk"
    boots "$host"
    on "$host" "ip address add 10.0.0.${host#node}/24 dev eth1; ip link set eth1 up; dpkg --force-depends -i /mnt/*.deb" >/dev/null
done

echo "the manual's commands"
on node1 "$(example --print fivenines.7 files 's|^scp\(.*\)node2:.*|cp\1/mnt/|')"
on node2 'cp -p /mnt/cluster.* /etc/cluster/'
for n in 1 2; do
    on node$n "$(example --print fivenines.7 start "/xendomains/d; /node-setup/d; s|0 eth1 [^']*|$n eth1 /var/disk|")"
done
# This pair has no fence devices, so cluster-stat warns of that once a domain is enrolled.
is_well() { on "$1" 'cluster-stat --check --json' | jq -e 'all(.findings[].cause; test("^(no-fencing|misplaced) "))' >/dev/null; }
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
    sed -i 's|^set -eu|&; [ \"\$1\" != create ] \|\| setsid sleep 600 </dev/null >/dev/null 2>\&1 \&|' /opt/mocks/xl
    xen-domctl enroll /root/web --prefer node1" >/dev/null
wait_for 30 runs node1
on node1 'systemctl restart xen-keeper xen-receive node-drain cluster-join; pgrep -fx "sleep 600" >/dev/null'
wait_for 30 is_well node1
runs node1

echo "the timer's service stores the host's files; the stand-in's volumes have no bytes"
on node1 'printf "%s\n" RESTIC_REPOSITORY=/var/restic RESTIC_PASSWORD=secret SKIP=web >/etc/default/domu-backup
    set -ae; . /etc/default/domu-backup; restic init >/dev/null; systemctl -q is-active domu-backup.timer
    systemctl start domu-backup.service || journalctl -u domu-backup
    restic dump latest node1.tar | tar -t | grep -x etc/cluster/cluster.conf; rm /etc/default/domu-backup'

echo 'and a restart of the target'
settles() { wait_for 60 on node1 '! systemctl list-jobs | grep -F .service'; }
before=$(on node1 'systemctl show -P MainPID cluster-join')
on node1 'systemctl restart fivenines.target'
settles
wait_for 30 is_well node1
[ "$(on node1 'systemctl show -P MainPID cluster-join')" != "$before" ] || fail 'cluster-join was not restarted'
fails 1 on node1 'grep -E "migrate|shutdown|destroy" /run/xl/log'

echo 'a stop of the target moves it away first, and the other host goes on alone'
on node1 'systemctl stop fivenines.target'
settles
runs node2
fails 3 on node1 'systemctl is-active $(ls /etc/systemd/system/fivenines.target.wants)'
equal 'node1, and the quorum' "$(state_of node1 node2) $(on node2 'cluster-stat --json' | jq .quorate)" 'left true'
on node1 'systemctl start fivenines.target'
fails 1 on node1 'journalctl -b | grep "start operation timed out"'
wait_for 60 runs node1
wait_for 30 on node2 '! ls /run/xl/domains/web*'
wait_for 30 is_well node2

echo 'they also outlive the login session that has started the domain, and the beginning of a shutdown'
on node1 'sed "s/web/own/; /^disk/d" /root/web >/root/own
    sed -i "s|^    migrate)|& pgrep -cfx \"sleep 600\" >/mnt/left-running|" /opt/mocks/xl
    systemd-run -q --scope --unit login sh -c "xen-domctl create /root/own; sleep 500 >/dev/null 2>&1 &"
    systemctl stop login.scope'

echo "the scrub's timer is set, and its service runs"
on node1 'systemctl is-active xen-scrub.timer && systemctl start xen-scrub.service' >/dev/null
equal 'its last run' "$(on node1 'systemctl show -P ConditionResult -P ExecMainStatus xen-scrub.service' | sort | xargs)" '0 yes'

echo 'a reboot moves it away first, leaves the cluster, and takes it back'
on node1 'systemctl poweroff' || :
wait_for 60 has_ended node1
runs node2 || fail "$(cat "$tmp/node1.log")"
equal 'node1, as node2 sees it' "$(state_of node1 node2)" left
equal 'processes of the two domains while they moved' "$(cat "$tmp/shared/left-running")" 2
boots node1
wait_for 60 runs node1
wait_for 30 is_well node2
