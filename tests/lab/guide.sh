#!/bin/sh
# The commands of fivenines-guide(7), from a first guest to a maintenance, on real volumes and with the stand-in for xl.
# Those that need systemd, ssh or FUSE run in lab/replace, node/cluster-setup, node/rolling-upgrade and xen/domu-extract.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
transport=nvme
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/restic.sh"

# The guest's disks are volumes of its host.
example_edits='s/20G/32M/; s/10G/16M/; s/^domu-new/& --no-enroll/; s/^guest# //; s,/dev/xvda1,/dev/vg/web,; s,/dev/xvdb,/dev/vg/web_xvdb,'
command_seconds=600
runs_on() { on node1 'xen-domctl list --cluster --json' | jq -es --arg host "$1" 'any(.name == "web" and .host == $host)'; }
is_in_sync() { wait_for 60 are_on node1 web 'node1 node1 node2 node2'; }
guest_size() { on node1 'df -Pm /run/guests/web' | awk 'END { print $2 }'; }

three_hosts
give_restic node1
for host in $hosts; do
    # The stand-in for xl boots nothing, and needs GNU's head to move a domain. busybox's shell would prefer its own head.
    on "$host" 'mkdir -p /usr/lib/grub-xen; echo grub >/usr/lib/grub-xen/grub-i386-xen_pvh.bin'
    tar -C /usr/bin -c dash head | on "$host" 'cd /opt/fivenines; tar -x; sed -i "1s,/bin/sh,$PWD/dash," xl-without-disks'
    daemon "$host" receive xen-domctl receive
done
on node1 'echo "echo kernel >vmlinuz" >>/opt/fivenines/debootstrap; echo ssh-ed25519 AAAAtest >/root/key.pub'
on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.2'

example fivenines-guide.7 guest
on node1 'xen-domctl create web && xen-domctl enroll web --prefer node1 && grep AAAAtest /run/guests/web/root/.ssh/authorized_keys'
wait_for 60 are_on node1 web 'node1 node2'
example --on node3 fivenines-guide.7 explain >"$tmp/said"
grep -q '^web: up: on node1' "$tmp/said" || fail "$(cat "$tmp/said")"

example fivenines-guide.7 add-disk
is_in_sync
size=$(guest_size)
example fivenines-guide.7 grow
[ "$(guest_size)" -gt $((size + 10)) ] || fail "the guest still has $(guest_size) MiB"
is_in_sync

notes web saved
example fivenines-guide.7 backup >"$tmp/said"
grep -q 'manual.web@' "$tmp/said" || fail "$(cat "$tmp/said")"
notes web mistake
example fivenines-guide.7 restore
equal 'the restored guest' "$(on node1 'cat /run/guests/web/note')" saved
is_in_sync

example fivenines-guide.7 restart
equal 'the restarted guest' "$(on node1 'cat /run/guests/web/note')" saved
is_in_sync
# The stand-in for xl does not take a mounted file system along.
on node1 'umount /run/guests/web; rmdir /run/guests/web; flock /run/xen-domctl/web.lock true'
example --on node3 fivenines-guide.7 move
wait_for 30 runs_on node2
is_in_sync

example fivenines-guide.7 maintenance-on
wait_for 30 runs_on node1
wait_for 30 are_on node1 web 'node1 node1 old:node2 old:node2'
example fivenines-guide.7 maintenance-off
wait_for 60 runs_on node2
is_in_sync
