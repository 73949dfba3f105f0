#!/bin/sh
# cluster-setup replace on containers with systemd, killed at each step and typed again. The storage network is one cable,
# so the witness has altnet. Each refusal's advice is typed as printed. lab/replace has the mirrors.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/containers.sh"
. "$top/tests/lib/fresh-hosts.sh"
for n in 1 2 3 4 5 6; do a_disk $n; done
for n in 1 2 3 4 5 6; do a_fresh_host node$n; done
for n in 3 4; do on node$n 'ip link delete eth1'; done

# advice START: the end of the last refusal, from these words on.
advice() { grep -o -- "$1.*" "$tmp/err" || fail "no advice: $(cat "$tmp/err")"; }
# replaces ARGUMENTS
replaces() {
    interrupted "${1#cluster-setup }" 'node?:*'
    says 0 'There is nothing to do' "${1#cluster-setup }"
}
votes() { on node1 'cluster-stat --json' | jq -r '.members[] | select(.state == "member" and .role == "voter") | "\(.name)=\(.id)"' | xargs; }
has_left() { [ "$(state_of "$1" node1)" = left ] && on "$1" '! systemctl list-jobs | grep -w stop'; }
# ends NODE: it leaves, and lets nobody log in.
ends() {
    on "$1" 'systemctl stop fivenines.target'
    wait_for 30 has_left "$1"
    on "$1" 'nft "table ip dead { chain in { type filter hook input priority 0; tcp dport 22 reject; }; }"'
}
dies() { on node1 "dd if=/dev/zero of=/dev/sd$1 bs=1M count=1 oflag=direct status=none"; }
exported() { on "$1" 'cut -d " " -f 1,2,4 /etc/cluster/exports' | sed 's,/dev/.*-,sd,' | xargs; }

says 0 'node3: reach node2 at 192.0.2.2 instead' 'create --write --transport aoe --network eth1 node1:/dev/sd1 node2:/dev/sd2 --witness node3'
on node1 'clvm-lock take --host D_web; vg-tool lvcreate -qq -an -Zn -l 2 -n data vg /dev/sd2'

echo 'the witness, under a new name'
says 1 'no such node' 'replace --write node9 node4'
ends node3
says 2 'all nodes must be up: node3' 'add --write --witness node4'
equal 'the advice' "$(advice 'cluster-setup replace')" "$(example --print fivenines-guide.7 replace-witness)"
replaces "$(advice 'cluster-setup replace')"
on node3 'systemctl start cluster-join'
wait_for 20 on node1 'cluster-stat --json | jq -e ".counters[\"refused-node\"] > 0"'
fails 1 on node3 cluster-stat
equal 'the votes with the old witness back' "$(votes)" 'node1=1 node2=2 node4=4'
on node3 'systemctl kill -s STOP cluster-join'

echo 'a system disk'
on node2 'systemctl stop fivenines.target'
wait_for 30 has_left node2
on node2 'cd /etc; rm -r cluster/cluster.* cluster/exports network/interfaces.d/* /var/lib/cluster /var/lib/aoe-vblade
    sed -i /10.99.99/d hosts; ip address flush eth1'
before=$(cksum <"$tmp/disk2")
says 1 'hostnamectl hostname node2' 'replace --write node2 node5:/dev/sd2'
says 1 "this cluster's data" 'add --write 192.0.2.2:/dev/sd2'
replaces "$(advice 'cluster-setup replace')"
equal 'its data disk, and the votes' "$(cksum <"$tmp/disk2") $(votes)" "$before node1=1 node4=4 node2=5"

echo "another host's disk is never to be wiped"
on node2 'mkdir -p "/run/nvme-disks/$(stat -Lc %Hr:%Lr /dev/sd1)=nqn.2026-12.invalid.fivenines:e0.1+node1+node2+7"'
says 1 'is a disk of node1, over the network' 'replace --write node2 /dev/sd1'
on node2 'rm -r /run/nvme-disks'

echo 'a disk that works'
says 1 'no dead one' 'replace --write node2 /dev/sd3'
head -c 8M /dev/urandom >"$tmp/shared/data"
on node2 'dd if=/mnt/data of=/dev/sd2 bs=1M seek=1 oflag=direct status=none'
replaces 'replace --write node2:/dev/sd2 /dev/sd3'
cmp -n 8M -i 1M:0 "$tmp/disk3" "$tmp/shared/data"
equal 'the group, and the exports' "$(group node1) $(exported node2)" 'vg wz--nc 2 1 5 sd3'

echo 'a dead host'
on node1 'vg-tool lvremove vg/data'
ends node2
dies 3
says 2 'NEW is a placeholder' 'replace --write node2 NEW:/dev/NEW'
replaces 'replace --write node2 node5:/dev/sd4'
equal 'the group, and the votes' "$(group node5) $(votes)" 'vg wz--nc 2 node1=1 node4=4 node5=6'

echo 'a dead disk'
wait_for 30 on node5 'test -s /var/lib/aoe-vblade/e0.6.pv'
on node5 'systemctl stop aoe-vblade' && dies 4
says 1 'is not a readable disk of the cluster' 'replace --write node5:/dev/sd4 /dev/sd5'
replaces "$(advice 'cluster-setup replace')"
equal 'the group, and the exports' "$(group node1) $(exported node5)" 'vg wz--nc 2 1 6 sd5'

echo 'a host that runs'
on node1 'vg-tool lvcreate -qq -an -Zn -l 2 -n data vg /dev/sd5; dd if=/mnt/data of=/dev/sd5 bs=1M seek=1 oflag=direct status=none'
replaces 'replace --write node5 node6:/dev/sd6'
cmp -n 8M -i 1M:0 "$tmp/disk6" "$tmp/shared/data"
equal 'the group, and the votes' "$(group node6) $(votes)" 'vg wz--nc 2 node1=1 node4=4 node6=7'
wait_for 30 on node5 '! systemctl is-enabled fivenines.target && ! systemctl is-active aoe-vblade cluster-join xen-keeper'
equal 'fencings and locks' "$(on node1 'cluster-fence history; cluster-stat locks | cut -f 1')" D_web
