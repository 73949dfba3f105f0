#!/bin/sh
# Runs the examples of the man pages that change data, beside and on guests of domu-new. tests/node/man-examples.sh checks
# that none is left out.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
# Most of these examples are the paper's, with AoE and the guest's md.
transport=aoe
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
hosts_up 2 --no-xen --disk 512M --disk 512M
cleanup clues

# Questions are answered with y. A gigabyte becomes 8 MiB, and the devices of the guest web-00 are those of the host.
example_first='yes | head -n 99 >/run/yes; exec </run/yes'
example_edits='s|/dev/md3|/dev/vdc|; s|\b\([0-9]\+\)[gG]\b|$((\1 * 8))M|g
    /^guest# / { s///; s|/dev/md0|/dev/md/web-00|g; s|/dev/xvda1|/dev/vg/web-00_mirror0|g; s|/dev/xvda2|/dev/vg/web-00_mirror1|g; }'
# The disks and the group of vg-tool(8) get the lab's names.
names='s|/dev/etherd/e0.1|/dev/vdc|; s|e1\.1|e0.1|; s|\bpool|vg|g'
size_of() { on node1 "df -Pm /run/guests/$1" | awk 'END { print $2 }'; }

a_group
give_guests node1 node2
daemon node1 xen-keeper xen-keeper
daemon node2 xen-keeper xen-keeper
daemon node2 second aoe-vblade --control /run/aoe-vblade/1.sock 2 1 eth1 /dev/vdb
on node1 'vg-tool vgremove vg; vg-tool pvremove /dev/vdc /dev/etherd/e0.1; echo key >/root/key.pub; mkdir -p /srv/backup /etc/xen
    cd /opt/fivenines; printf "#!/bin/sh\nexec cat \${2-}\n" >zstd; chmod +x zstd
    printf "name = \"web\"\nkernel = \"/boot/vmlinuz-xenU\"\nmemory = 64\ndisk = [ \"phy:vg/web_mirror0,xvda,w\", \"phy:vg/web_mirror1,xvdb,w\" ]\n" >/etc/xen/web'

example fivenines.7 group
# The stand-in for xl cannot move a domain with busybox's programs; tests/lab/migrate.sh does that with Xen.
example fivenines-paper.7 guest '/ migrate /d'
on node1 'xen-domctl shutdown web && xen-domctl unenroll web'
on node1 'vg-tool vgremove -y vg && vg-tool pvremove /dev/vdc /dev/etherd/e0.1'
# From here on the test says where and when domains start.
stop node1 xen-keeper
stop node2 xen-keeper
example vg-tool.8 group "$names"
example cluster-dlm.8 mkfs
on node1 'vg-tool lvremove -y vg/shared_smart'

# Small guests resync in seconds.
example domu-new.8 debootstrap 's|domu-new|& --no-enroll --disks /dev/vdc,/dev/etherd/e0.1|; s|8G|1G|'
example domu-new.8 template 's|domu-new|& --no-enroll|; s|8G|2G|'
on node1 'xen-domctl create web-01'
notes web-01 first
on node1 'xen-domctl shutdown web-01'
example fivenines-paper.7 rescue
on node1 'xen-domctl create web-01 && grep -c /passwd /run/guests/web-01/etc/shadow | grep -x 2'
is_whole web-01
are_equal web-01
daemon node1 xen-keeper xen-keeper
await node1 30 'xen-domctl enroll --best-effort web-01'
stop node1 xen-keeper
example domu-new.8 delete
equal 'what is left of web-01' "$(on node1 'vg-tool lvs; xen-domctl copies; ls /etc/xen' | grep -c web-01)" 0

example vg-extender.8 snapshot "$names"
on node1 'vg-tool lvremove -y vg/web-01'
example vg-tool.8 copies "$names"
on node1 'vg-tool lvremove -y vg/web-01 vg/web-02 && vg-tool vgchange -an vg'
example vg-tool.8 rename "$names"
on node1 'vg-tool vgrename ssd vg && vg-tool lvremove -y vg/web-01'
example vg-tool.8 unlock "s|vgchange|lvm &|; s|VG|vg|; $names"
example vg-tool.8 cluster "$names"
on node1 'vg-tool lvremove vg/web-00_mirror1'
example vg-tool.8 undo "s|/etc/lvm/archive/[^ ]*|$(on node1 'ls /etc/lvm/archive/vg_* | tail -n 1')|; $names"
on node1 'xen-domctl create web-00 && grep -x key /run/guests/web-00/root/.ssh/authorized_keys'
is_whole web-00
on node1 'mdadm --grow --bitmap=none /dev/md/web-00'
example fivenines-paper.7 bitmap

notes web-00 before
example domu-backup.8 file
example domu-backup.8 pipe
example fivenines-paper.7 snapshot
notes web-00 after
example fivenines-paper.7 merge
is_whole web-00
are_equal web-00
on node1 'vg-tool lvconvert --merge vg/before'
has_noted web-00 before
example domu-restore.8 beside
equal 'the restored guest' "$(on node1 'cat /run/guests/web-00-old/note; xen-domctl shutdown web-00-old')" before
# The other cluster is this one, so the name is taken.
example domu-restore.8 elsewhere 's|ssh other ||; s|- web-00$|- other|'
on node1 'vg-tool lvremove vg/web-00-old_mirror0 vg/web-00-old_mirror1 vg/other_mirror0 vg/other_mirror1; xen-domctl create web-00'

size=$(size_of web-00)
example fivenines-paper.7 grow-stopped
example fivenines-paper.7 grow-array
[ "$(size_of web-00)" -gt $((size + 5)) ] || fail "the guest still has $(size_of web-00) MiB"
is_whole web-00
example fivenines-paper.7 grow-running
notes web-00 grown
example fivenines-paper.7 grow-running 's|xvda1|xvda2|g; s|mirror0 .*|mirror1 /dev/etherd/e0.1|'
example fivenines-paper.7 grow-array
[ "$(size_of web-00)" -gt $((size + 12)) ] || fail "the guest still has $(size_of web-00) MiB"
is_whole web-00
has_noted web-00 grown

echo 'a disk dies under a guest of each kind'
on node1 'domu-new db --raid1 --from vg/virgin --no-enroll && xen-domctl create db && xen-domctl create web-00'
is_whole web-00
stop node2 target
on node2 'wipefs -q -a -f /dev/vdc'
notes web-00 degraded
notes db degraded
await node1 60 '! dmsetup ls | grep -E "web--00_mirror1|db_rimage_1" && aoe-discover && aoe-stat e2.1'
example vg-tool.8 replace "$names"
example fivenines-paper.7 replace 's|-L 8g|-L 3g|'
is_whole web-00
are_equal web-00
await node1 90 '[ $(xen-domctl copies db | grep -c " current ") = 2 ]'
on node1 'xen-domctl shutdown db'
legs_in_sync_are_equal
has_noted web-00 degraded

echo 'the host with the only current copy is lost'
on node1 'vg-tool lvchange -aey --accept-stale test vg/web-00_mirror1 && vg-tool lvchange -an vg/web-00_mirror1 && xen-domctl create web-00'
is_whole web-00
on node1 'mdadm /dev/md/web-00 --fail /dev/vg/web-00_mirror0'
wait_for 30 current node1 web-00 'vg/web-00_mirror1 '
notes web-00 lost
on node1 'xen-domctl shutdown web-00'
"$LAB" break node2 vdb
stop node2 second
on node1 'aoe-flush --dead e2.1'
fails 1 on node1 'xen-domctl create web-00'
fails 5 on node1 'vg-tool vgreduce --removemissing --force vg'
! grep "cannot reach disks" "$tmp/err" || fail "the vote has refused, not the guard of the last copy"
example fivenines-trouble.7 stale 's| web$| web-00|'
equal 'the guest' "$(on node1 'cat /run/guests/web-00/note')" degraded
