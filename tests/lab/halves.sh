#!/bin/sh
# Nothing changes one half of a guest's mirror unless the record says so first, and no mirror dissolves by itself. The
# guests are domu-new's, and md runs in the host.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
hosts_up 2 --no-xen --disk 512M --disk 512M
cleanup clues
m0=vg/web_mirror0 m1=vg/web_mirror1
# refused TEXT COMMAND: vg-tool fails on node1, and says that.
refused() { fails 5 on node1 "vg-tool $2" && says "$1"; }
# unguarded HALF COMMAND: runs it while the half can be written, as on a host of an earlier version.
unguarded() { on node1 "VG_TOOL_FOR_DOMAIN=1 vg-tool lvchange -aey $1 && $2 && vg-tool lvchange -an $1"; }
# stat_says TEXT: cluster-stat is not well, and prints that.
stat_says() { await node1 30 "cluster-stat >/run/stat; grep 'well  *no' /run/stat && grep -E '$1' /run/stat"; }

a_group
give_guests node1 node2
on node1 'vg-tool lvcreate -n virgin -L 8M vg /dev/vdc && mkfs.ext4 -q /dev/vg/virgin && mount /dev/vg/virgin /mnt &&
    debootstrap /mnt && umount /mnt && domu-new web --guest-mirror --from vg/virgin --disks /dev/vdc,/dev/etherd/e0.1 --no-enroll'

echo 'a half is read-only outside of its domain, however it is activated, also before the first start'
for activation in "lvchange -ay $m0" "lvchange -asy $m0" 'vgchange -ay vg' "lvcreate -s -L 4M -n then $m0 && vg-tool lvchange -ay vg/then"; do
    equal "after $activation" "$(on node1 "{ vg-tool $activation; } >&2 && vg-tool lvchange --refresh $m0 >&2
        dd if=/dev/zero of=/dev/$m0 count=8 oflag=direct 2>&1 | grep -c 'not permitted\|Read-only'; vg-tool vgchange -q -an vg")" 1
done
on node1 "vg-tool lvremove -y vg/then && vg-tool lvchange -ay $m0 && vg-tool lvrename $m0 other && vg-tool lvrename vg/other web_mirror0"
equal 'read-only after a rename' "$(on node1 "blockdev --getro /dev/$m0")" 1
refused 'member of an md array' "lvextend -r -L +4M $m0"
refused 'already exists' "clone vg/virgin $m1"
refused 'smaller volume' "lvreduce -y -L -4M $m1"
# The halves have fewer extents in this file, but are no smaller.
on node1 'vg-tool vgchange -q -an vg && vg-tool vgcfgbackup -f /run/vg vg && vg-tool vgchange -s 2m vg && vg-tool vgcfgrestore -f /run/vg vg'
on node1 "vg-tool lvchange -ay $m0"
refused 'is active on node1' "lvchange -aey --accept-stale why $m1"
on node1 'xen-domctl create web'
notes web first

echo 'while the guest runs'
refused 'is in use, and has md' "lvextend -L +4M $m0 /dev/vdc"
fails 5 on node2 "vg-tool lvextend -L +4M $m1"
on node1 "vg-tool lvcreate -s -L 4M -n then $m0"
refused 'which is on node1' 'lvconvert --merge vg/then'
refused 'which is on node1' "lvchange -aey --accept-stale why $m0"
on node1 'vg-tool lvremove -y vg/then'
has_noted web first

echo 'another domain gets no single half'
on node1 "sed 's/\"web\"/\"rescue\"/; s|, .phy:/dev/${m1}[^ ]*||' /etc/xen/web.cfg >/etc/xen/rescue.cfg
    sed 's/\"web\"/\"idle\"/; /^disk/d; /^vif/d' /etc/xen/web.cfg >/etc/xen/idle.cfg; xen-domctl create idle"
for command in 'create rescue' "block-attach idle phy:$m0 xvdb w"; do
    fails 1 on node1 "xen-domctl $command"
    says 'would change without the others'
done

echo 'a half that was rolled back behind the record is overwritten'
unguarded $m0 "dd if=/dev/$m0 of=/run/half bs=1M iflag=direct"
on node1 'xen-domctl create web'
notes web second
on node1 'xen-domctl shutdown web'
unguarded $m0 "dd if=/run/half of=/dev/$m0 bs=1M oflag=direct"
on node1 'xen-domctl create web' 2>"$tmp/err"
says "starts without $m0: md did not write it together"
is_whole web
are_equal web
has_noted web second

echo "a stale half that is older than md's bitmap gets a full resync"
on node1 "sed 's|.phy:/dev/${m0}[^ ]* ||' /etc/xen/web.cfg >/run/web; xen-domctl create /run/web"
notes web alone
on node1 'xen-domctl shutdown web'
unguarded $m0 "dd if=/run/half of=/dev/$m0 bs=1M oflag=direct"
on node1 'xen-domctl create web'
is_whole web
are_equal web
has_noted web alone

echo 'a person restores a half'
# The snapshot gives the guarded device a new table.
on node1 "vg-tool lvchange -aey $m1 && vg-tool lvcreate -s -L 4M -n then $m1 && vg-tool lvremove -y vg/then"
on node1 "vg-tool lvchange -aey --accept-stale restore $m1 && dd if=/run/half of=/dev/$m1 bs=1M oflag=direct"
equal 'current copies' "$(copies node2 web)" "$m1 "
on node1 "vg-tool lvchange -an $m1"
refused 'the only one in sync' "lvremove $m1"
on node1 'xen-domctl create web'
is_whole web
are_equal web
has_noted web first

echo 'a half that has lost its superblock is old, and is overwritten only if it is empty or a person says so'
unguarded $m1 "mdadm --zero-superblock /dev/$m1"
on node1 'xen-domctl create web'
stat_says 'web has an old copy'
await node1 30 'grep "has data, and no md superblock" /run/vg-keeper.log'
on node1 "xen-domctl heal web --overwrite $m1"
is_whole web
on node1 'xen-domctl shutdown web'

echo 'the guest starts without a half that was removed, and resyncs a new volume of its name'
on node1 "vg-tool lvremove --test $m1"
equal 'current copies after a test' "$(copies node1 web)" "$m0 $m1 "
on node1 "vg-tool lvremove $m1 && xen-domctl create web"
stat_says 'its volume was removed'
notes web third
on node1 'xen-domctl enroll --best-effort web && xen-domctl unenroll web'
# is_backed_up: the backup has one volume, for both halves.
is_backed_up() {
    equal 'the volumes of a backup' "$(on node1 'domu-backup web /run/backup && sed -n "2{p;q}" /run/backup' | jq -c '[.volumes[].copies]')" \
        "[[\"$m0\",\"$m1\"]]"
}
is_backed_up
on node1 "xen-domctl shutdown web && vg-tool lvcreate -y -n web_mirror1 -L 12M vg /dev/etherd/e0.1 && vg-tool lvchange -an $m1"
is_backed_up
on node1 'xen-domctl create web'
is_whole web
are_equal web
has_noted web third

echo 'a mirror that the domain file names in part is degraded'
on node1 "sed 's/\"rescue\"/\"web\"/' /etc/xen/rescue.cfg >/run/web; xen-domctl create /run/web"
stat_says 'web has a degraded mirror'
on node1 'xen-domctl shutdown web && xen-domctl create web'
is_whole web

echo 'write-behind'
on node1 "mdadm --grow --bitmap=none /dev/md/web && cd /sys/block/\$(basename \$(readlink -f /dev/md/web))/md &&
    echo writemostly >dev-\$(basename \$(readlink -f /dev/$m1))/state && mdadm --grow --bitmap=internal --write-behind=16 /dev/md/web"
stat_says 'write-behind'
equal 'current copies' "$(copies node1 web)" "$m0 "
on node1 'mdadm --grow --bitmap=none /dev/md/web && mdadm --grow --bitmap=internal /dev/md/web'
is_whole web
on node1 'xen-domctl shutdown web'

echo 'halves that another lvextend has made larger do not start as plain disks, and shrink back'
on node1 "vg-tool vgchange -an vg && vg-tool vgchange -cn vg && vg-tool lvextend -L +4M $m0 /dev/vdc &&
    vg-tool lvextend -L +4M $m1 /dev/etherd/e0.1 && vg-tool vgchange -cy vg"
fails 1 on node1 'xen-domctl create web --accept-stale why'
says 'no md superblock is found'
on node1 "vg-tool lvreduce -L -4M $m0 && vg-tool lvreduce -L -4M $m1 && xen-domctl create web"
is_whole web
has_noted web third

echo 'no command reaches one leg of a volume that the host mirrors'
on node1 'vg-tool lvcreate -y -m 1 -n db -L 4M vg && vg-tool vgcfgbackup -f /run/vg vg'
leg=vg/db_rimage_1
for command in "lvchange -ay $leg" "lvcreate -s -L 4M -n then $leg" "lvextend -L +4M $leg" "lvremove -y $leg" "clone $leg vg/copy"; do
    fails 5 on node1 "vg-tool $command"
done
fails 2 on node1 'xen-domctl block-attach idle phy:/dev/mapper/vg-db_rimage_1 xvdb w'
says 'is only a part of a volume'
on node1 'vg-tool lvchange -an vg/db; sed -i "/db_rimage_1 {/,/\"pv/s/\(\"pv[0-9]\", \)[0-9]*/\1100/" /run/vg'
refused 'has moved since' 'vgcfgrestore -f /run/vg vg'
