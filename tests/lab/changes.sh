#!/bin/sh
# xen-domctl set, grow, snapshot and remove with real volumes of both kinds of mirror, typed on the host that does not have the guest.
# The examples of xen-domctl(8) run, and its playbook runs twice. md runs in the host.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
requires ansible-playbook
hosts_up 2 --no-xen --disk 64M --disk 384M
cleanup clues
a_group
give_guests node1 node2
for host in node1 node2; do
    on $host 'ip link add xenbr1 type bridge'
    daemon $host xen-keeper xen-keeper
    daemon $host receive xen-domctl receive
done
await node1 60 '[ $(cluster-stat keys xen/host/ | grep -c macs) = 2 ]'
# A gigabyte becomes 8 MiB.
example_edits='s/\b2g\b/16m/; s/\b4g\b/32m/'
sizes() { on node1 "vg-tool lvs --noheadings --nosuffix --units m -o lv_size $*" | sed 's/\.00//' | xargs; }
on node1 'set -e; vg-tool lvcreate -n virgin -L 8M vg /dev/vdc; mkfs.ext4 -q /dev/vg/virgin; mount /dev/vg/virgin /mnt
    debootstrap /mnt; umount /mnt; vg-tool lvchange -an vg/virgin
    domu-new web --guest-mirror --from vg/virgin --size 24M --no-enroll; xen-domctl create web; xen-domctl enroll web --prefer node1'
is_whole web

echo "a guest's own mirror grows while it writes"
start web.log "$LAB" exec -n node1 sh -c 'echo $$ >/run/web.pid; exec records write --interval-ms 100 /run/guests/web/records'
wait_for 30 grep -q '^record' "$tmp/web.log"
example --on node2 xen-domctl.8 change >"$tmp/said"
grep -q 'type in the guest: mdadm --grow' "$tmp/said" || fail 'it does not say what is left to do'
! grep '^differs' "$tmp/said" || fail 'a change was not made at once'
equal 'the halves' "$(sizes vg/web_mirror0 vg/web_mirror1)" '40 40'
is_whole web
equal 'the array can use' "$(on node1 'mdadm -q --grow --size=max /dev/md/web; echo $(($(blockdev --getsize64 /dev/md/web) >> 20))')" 39

echo 'it is killed when it has taken a half out, and the same command goes on'
on node1 'xen-domctl grow web xvda2 +8 >/run/grow.out 2>&1 & until xen-domctl copies web | grep -q " old "; do :; done; kill -KILL $!'
is_whole web
on node2 'xen-domctl grow web xvda2 +8'
equal 'the halves' "$(sizes vg/web_mirror0 vg/web_mirror1)" '48 48'
equal 'a size that it has' "$(on node2 'xen-domctl grow --json web xvda1 48' | jq .changed)" false
stop node1 web
on node1 "records check --upto $(awk '$1 == "record" && NF == 3 { last = $2 } END { print last }' "$tmp/web.log") /run/guests/web/records"

echo "a host's mirror grows; one that has no room does not; a stopped guest's mirror grows"
on node2 'xen-domctl grow web xvdb 24'
equal 'MiB that the guest sees' $(($(on node1 'blockdev --getsize64 /dev/vg/web_data') >> 20)) 24
fails 1 on node2 'xen-domctl grow web xvda1 1g'
says 'has only [0-9]* MiB free'

echo 'a half does not leave the mirror if the other one has failed'
on node1 'kill -STOP $(cat /run/vg-keeper.pid); dmsetup message vg-web_mirror1 0 fail_path $(dmsetup info -c --noheadings -o major,minor vg-web_mirror1-path)'
fails 1 on node2 'xen-domctl grow web xvda1 +8'
says 'no other copy works'
on node1 'kill -CONT $(cat /run/vg-keeper.pid)'
on node1 'yes fivenines-secret | dd of=/dev/vg/web_data bs=1M count=24 iflag=fullblock oflag=direct status=none'
notes web fivenines-secret
has_noted web fivenines-secret
on node2 'xen-domctl grow web xvda1 56'
equal 'the halves' "$(sizes vg/web_mirror0 vg/web_mirror1)" '56 56'
on node1 'xen-domctl create web'
is_whole web

echo 'a snapshot has both disks'
notes web before
data_sum() { on node1 'dd if=/dev/vg/web_data bs=1M count=24 iflag=direct status=none | cksum'; }
sum=$(data_sum)
example --on node2 xen-domctl.8 snapshot
equal 'a second one' "$(on node2 'xen-domctl snapshot --json web before-upgrade' | jq .changed)" false
equal 'the list' "$(on node2 'xen-domctl snapshots --json web' | jq -r '"\(.label) \(.time > 0)"')" 'before-upgrade true'
equal 'what ties the guest to its host' "$(on node1 'dmsetup ls' | grep -E 'snap|backup|cow')" ''
fails 1 on node1 'xen-domctl rename web www'
says 'its snapshots belong to this name'
notes web after
on node1 'dd if=/dev/zero of=/dev/vg/web_data bs=1M count=24 oflag=direct status=none'
on node2 'xen-domctl grow web xvda1 64 && xen-domctl snapshot web second'
fails 1 on node2 'xen-domctl rollback web before-upgrade'
says 'shut it down first'

echo 'a damaged snapshot overwrites nothing, and after an interrupted rollback the guest does not start'
on node2 'xen-domctl shutdown web && vg-tool lvchange -aey vg/web_snap_second &&
    echo damage | dd of=/dev/vg/web_snap_second bs=1M seek=70 conv=fsync status=none && vg-tool lvchange -an vg/web_snap_second'
fails 1 on node2 'xen-domctl rollback web second'
says 'is not whole'
equal 'copies in sync' "$(on node2 'xen-domctl copies web' | grep -c ' current ')" 4
on node2 'xen-domctl snapshot --remove web second'
fails 2 on node2 'mkfifo /run/told; xen-domctl rollback web before-upgrade 2>/run/told &
    { grep -qm 1 "xen-domctl: vg/.* MiB" && kill $!; cat; } </run/told; wait $!'
cat "$tmp/out"
equal 'what the interrupted rollback leaves active' "$(on node2 'dmsetup ls' | grep web)" ''
fails 1 on node1 'xen-domctl create web'
says 'is unfinished: repeat that command'
fails 1 on node1 'domu-backup web /var/torn'
says 'is unfinished: repeat that command'
example xen-domctl.8 rollback 1d
is_whole web
equal 'after the rollback' "$(on node1 'cat /run/guests/web/note') $(data_sum)" "before $sum"
are_equal web

echo "a host's file does not undo set unseen"
fails 1 on node1 'xen-domctl enroll web'
says 'was changed with xen-domctl set'
on node1 'xen-domctl show --file web >/etc/xen/web.cfg && xen-domctl enroll web'

echo 'a disk that set takes away is spared later, although the file on node1 still names it'
on node2 'vg-tool lvcreate -y -n spared -L 4M vg && xen-domctl set web --add-disk phy:vg/spared,xvdc,w'
on node1 'xen-domctl show --file web >/etc/xen/web.cfg'
fails 1 on node2 'xen-domctl set --here web --remove-disk xvdc'
on node2 'xen-domctl set web --remove-disk xvdc'

echo 'a volume that cannot be erased is refused before anything is destroyed'
on node1 'vg-tool lvcreate -q -s -L 4M -n before vg/web_mirror0'
fails 1 on node2 'xen-domctl remove --force --volumes web'
says 'has snapshots'
on node1 'vg-tool lvremove -y vg/before; test -d /run/guests/web'
legs_in_sync_are_equal

echo 'the playbook'
secrets() { for host in node1 node2; do on $host 'sync /dev/vdc' && { grep -ac fivenines-secret "$LAB_DIR/$host/vdc.img" || :; }; done | xargs; }
case $(secrets) in 0\ * | *\ 0) fail 'the data is not on both disks' ;; esac
example --print xen-domctl.8 playbook >"$tmp/playbook.yml"
# The lab's hosts have no Python. So Ansible runs its module here, and the commands go to node2.
mkdir "$tmp/bin"
for program in xen-domctl domu-new; do
    printf '#!/bin/sh\nexec "%s" exec -n node2 sh -c '\''PATH=/opt/fivenines:$PATH; exec %s "$@"'\'' sh "$@"\n' "$LAB" $program >"$tmp/bin/$program"
    chmod +x "$tmp/bin/$program"
done
for changed in 2 0; do
    PATH=$tmp/bin:$PATH HOME=$tmp LC_ALL=C.UTF-8 ansible-playbook -c local -i node1, -e ansible_python_interpreter=/usr/bin/python3 \
        "$tmp/playbook.yml" </dev/null 2>&1 | tee "$tmp/played"
    grep -q "changed=$changed .* failed=0 " "$tmp/played" || fail "not $changed changed tasks"
done
equal 'the new guest' "$(on node1 'xen-domctl show --json shop' | jq -r '"\(.state) \(.memory) \(.rules)"') $(sizes vg/shop)" 'up 256 --class 2 32'
equal 'what is left of web' "$(on node1 'vg-tool lvs; dmsetup ls; cluster-stat keys | cut -f 1' | grep web)" ''
equal 'lines of its data on the disks' "$(secrets)" '0 0'
equal 'removed on the host with the file' "$(on node1 'xen-domctl remove --volumes --json web' | jq .changed)" false

echo 'a removal is killed while it erases, and the other host finishes it'
on node2 'xen-domctl shutdown shop; mkfifo /run/said; xen-domctl remove --volumes shop 2>/run/said & grep -qm 1 overwriting /run/said; kill -KILL $!'
on node2 'vg-tool lvs vg/shop && vg-tool lvchange -an vg/shop'
equal 'removed' "$(on node1 'xen-domctl remove --volumes --json shop' | jq -c .volumes)" '["vg/shop"]'
equal 'volumes' "$(on node1 'vg-tool lvs --noheadings -o lv_name' | xargs)" 'spared virgin'
