#!/bin/sh
# cluster-setup takes lvm2's group of a single host over, with 20 guests, and is killed at each step. Then a second host and a
# witness come. The containers have no device-mapper, so no volume is active and no mirror is filled.
# Slow.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/containers.sh"
. "$top/tests/lib/fresh-hosts.sh"
requires lvm
stand_in lvm2 'verb=$1; shift
    exec lvm "$verb" --driverloaded n --config "global/activation=0 devices/obtain_device_list_from_udev=0" "$@"'
for n in 1 2 3; do a_disk $n; done
a_disk 4 --sizelimit 16M
for n in 1 2 3; do a_fresh_host node$n; done
# The extents begin after the first MiB.
bytes() { for n in 1 3; do tail -c +1048577 "$tmp/disk$n"; done | cksum; }
places() { on node1 'vg-tool lvs --nolocking --noheadings -o lv_name,lv_uuid,seg_pe_ranges vg0'; }
conf() { on node1 'cluster-conf show' | sed 's/config_version="[0-9]*"//'; }
for n in 1 3; do dd if=/dev/urandom of="$tmp/disk$n" bs=1M seek=1 count=31 conv=notrunc,fsync status=none; done
on node1 'lvm2 vgcreate -s 512k vg0 /dev/sd1 /dev/sd3; mkdir -p /etc/xen; : >/etc/xen/vmlinuz; : >/etc/xen/special
    for n in $(seq 20); do
        for part in disk swap; do lvm2 lvcreate -an -Zn -l 1 -n g$n-$part vg0; done
        printf "%s\n" "name = \"g$n\"" "kernel = \"/etc/xen/vmlinuz\"" "memory = 32" "on_crash = \"restart\"" \
            "disk = [ \"phy:/dev/vg0/g$n-disk,xvda2,w\", \"phy:/dev/vg0/g$n-swap,xvda1,w\" ]" >/etc/xen/g$n.cfg
    done
    lvm2 lvcreate -an -Zn -i 2 -l 2 -n wide vg0
    sed -i s/g2-swap/wide/ /etc/xen/g2.cfg; sed -i s/vmlinuz/special/ /etc/xen/g3.cfg' >"$tmp/out" 2>&1 || fail "$(cat "$tmp/out")"
on node2 'mkdir -p /etc/xen; : >/etc/xen/vmlinuz'
before=$(bytes && places)
create='create --transport aoe --network eth1 node1:/dev/sd1,/dev/sd3'

echo 'the refusals name the volumes, and the way'
says 1 'holds the volume group vg0 (g1-disk g1-swap g10-disk' "$create"
grep -q 'To keep them.* create --vg vg0' "$tmp/err" || fail "$(cat "$tmp/err")"
create="$create --vg vg0"
says 1 'name all disks of vg0: node1:/dev/loop' 'create --transport aoe --network eth1 --vg vg0 node1:/dev/sd1'
says 1 'leave out --witness' "$create --witness node3"
# Here every host sees every disk.
says 1 'node2: has a volume group vg0 of its own: vgrename' "$create node2:/dev/sd2"

echo 'a dry run works beside the guests, and names all that --write refuses'
on node1 'lvm2 vgchange -x n vg0; echo "secret /dev/vg0/g2-swap none" >/etc/crypttab' >/dev/null 2>&1
on node1 'grep -v ^disk /etc/xen/g1.cfg >/run/g1; xl create /run/g1; echo /dev/mapper/vg0-g1--swap none swap sw >/etc/fstab'
for told in 'make it clustered' 'Before --write: node1 runs guests' 'vg0-g1--swap is in /etc/fstab' 'vg0/wide will get no mirror' \
    'g2-swap is in /etc/crypttab' 'vg0 is read-only, exported or not resizeable'; do
    says 0 "$told" "$create"
done
says 1 'xl shutdown -a -w' "$create --write"
on node1 'test ! -e /etc/cluster/cluster.key; xl destroy 1; rm /etc/fstab /etc/crypttab; lvm2 vgchange -x y vg0'

echo 'after each interruption the same command goes on, and no byte of a volume changes'
interrupted "$create --write" 'node1:*' >"$tmp/steps"
equal 'the last steps' "$(grep -o 'make it clustered\|exports: . 1\|serve e' "$tmp/steps" | uniq | head -n 4 | xargs)" \
    'make it clustered exports: 0 1 exports: 1 1 serve e'
says 0 'There is nothing to do' "$create --write"
grep -q 'Nothing is redundant yet' "$tmp/out"
equal 'the group' "$(group node1)" 'vg0 wz--nc 2'
equal 'the exports' "$(on node1 'aoe-stat --target --json' | jq -r '.export // empty' | xargs)" 'e0.1 e1.1'
equal 'the volumes' "$(bytes && places)" "$before"

echo 'all guests are enrolled with one command, and the check says once that nothing is redundant'
# No volume can be activated here, so the keeper is to start no guest.
wait_for 20 on node1 'cluster-stat keys xen/host/node1 | grep room'
on node1 'systemctl kill -s STOP xen-keeper'
on node1 'xen-domctl enroll --copies 1 /etc/xen/g20.cfg; xen-domctl enroll /etc/xen/*.cfg'
equal 'their copies' "$(on node1 'cluster-stat keys xen/domain/ --json' | jq '.value | fromjson | .copies' | sort | uniq -c | xargs)" '1 1 19 2'
on node1 'for n in $(seq 20); do xen-domctl stop g$n; done; systemctl kill -s CONT xen-keeper'
causes() { on node1 'cluster-stat --check --json' | jq -r '(.findings + .notices)[].cause' | grep '^one-host\|^no-[mrf]\|^degraded' | xargs; }
equal 'the findings' "$(causes)" one-host

says 1 'leave out --witness' 'add --witness node3 --write'

echo 'add first names the guests that it cannot protect, and makes a pair'
says 0 'g2 will not be protected: vg0/wide is of the type striped.' 'add node2:/dev/sd2'
equal 'its first lines' "$(head -n 3 "$tmp/out" | cut -d : -f 1 | xargs)" 'g2 will not be protected g3 will not be protected node2'
grep -qx 'g3 will not be protected: node2 lacks the kernel /etc/xen/special.' "$tmp/out"
says 0 'the volumes have 21 MiB, and the new disks 16.' 'add node2:/dev/sd4'
interrupted 'add node2:/dev/sd2 --write' 'node1:*cluster.conf*' >"$tmp/steps"
grep -q 'failover needs a third vote' "$tmp/steps"
equal 'the group' "$(group node2)" 'vg0 wz--nc 3'
equal 'the pair and its second links' "$(conf | grep -o 'two_node="1"\|altname name="[0-9.]*' | sort | xargs -d '\n')" \
    'altname name="192.0.2.1 altname name="192.0.2.2 two_node="1"'
wait_for 10 on node2 'cluster-stat --json | jq -e "[.members[].links[]? | select(.up)] | length == 2"'
equal 'the MTUs' "$(for n in 1 2; do on node$n 'cat /sys/class/net/eth1/mtu'; done | uniq | wc -l)" 1

echo 'a witness brings the watchdog'
says 0 'Failover is automatic' 'add --witness node3 --write'
on node3 'cluster-conf check --strict'
equal 'the volumes' "$(bytes && places)" "$before"
