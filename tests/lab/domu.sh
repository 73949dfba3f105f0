#!/bin/sh
# domu-new, domu-backup and domu-restore on two hosts without Xen: what they make, and that they leave nothing behind.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/restic.sh"
hosts_up 2 --no-xen --disk 64M --disk 1G
a_group

# things: all that these programs could leave on node1.
things() {
    on node1 'vg-tool lvs --noheadings -o lv_name,lv_attr,lv_tags; grep ^md /proc/mdstat; dmsetup ls; ls /etc/xen /tmp /root
        grep /tmp/ /proc/mounts; ps -eo args | grep "[/]opt/fivenines/\(domu\|lib\)\|[s]leep 999"' || :
}
is_as_before() { [ "$(things)" = "$before" ]; }
says() { grep -q -- "$1" "$tmp/err" || fail "not said: $1: $(cat "$tmp/err")"; }
# put KEY JSON
put() { jq -cn --arg key "$1" --arg value "$2" '{id: 1, op: "put", $key, $value}' | on node1 'socat -t 3 - UNIX:/run/cluster/cluster-join.sock,shut-none'; }
# disk_of VOLUME: as node1 calls it.
disk_of() { on node1 "vg-tool lvs --noheadings -o devices vg/$1" | sed 's/ //g; s/(.*//'; }
# inside VOLUME COMMAND: runs it in the file system of one half of a mirror.
inside() {
    on node1 "vg-tool lvchange -aey vg/$1 && mount -t ext4 -o ro /dev/vg/$1 /mnt && (cd /mnt && $2); umount /mnt; vg-tool lvchange -an vg/$1"
}

on node1 'set -e; vg-tool lvcreate -q -y -n small -L 8M vg; mkfs.ext4 -q /dev/vg/small; mount /dev/vg/small /mnt; cd /mnt
    mkdir bin sbin etc; cp /usr/bin/busybox bin/sh; ln -s sh bin/sleep; ln -s /bin/sh sbin/init; ln -s /etc/hosts etc/hostname
    printf "/dev/old / ext4 rw 0 1\ntmpfs /tmp tmpfs rw\n" >etc/fstab; cd /; umount /mnt; vg-tool lvchange -an vg/small'
before=$(things)

echo 'a step fails'
fails 2 on node1 'XL=/none domu-new web --from vg/small'
says 'no host would start it'
equal 'what is there' "$(things)" "$before"

echo 'it is ended, or killed with its process group'
for signal in TERM KILL; do
    on node1 "mkfifo /run/asleep; setsid domu-new web --from vg/small --run 'echo asleep; exec /bin/sleep 999' >/run/asleep 2>&1 &
        { grep -q asleep && kill -$signal -\$!; cat; } </run/asleep; rm /run/asleep"
    wait_for 30 is_as_before
done

echo 'a clone of a template without a kernel mirrors its disk itself'
on node1 'domu-new web --from /dev/vg/small --size 16M --ip 192.0.2.10/26 --gateway 192.0.2.1 --no-enroll --run "echo ran >/ran"'
equal 'the disks' "$({ disk_of web_mirror0 && disk_of web_mirror1; } | sort | xargs)" '/dev/etherd/e0.1 /dev/vdc'
settings='cat ran etc/hostname etc/mailname etc/fstab etc/mdadm/mdadm.conf; tail -n 2 etc/network/interfaces; df -m . | awk "END { print (\$2 > 10) }"'
made=$(inside web_mirror1 "$settings")
equal 'the guest' "$(echo "$made" | sed 's/UUID=[^ ]*/UUID/' | xargs)" "ran web web UUID / ext4 defaults 0 1 tmpfs /tmp tmpfs rw \
POLICY action=re-add ARRAY /dev/md0 UUID address 192.0.2.10/26 gateway 192.0.2.1 1"
on node1 'grep -q node1 /etc/hosts' || fail "a link in the template has changed the host's file"
fails 1 on node2 'domu-new web --from vg/small --no-enroll --size 16M'
says 'web_mirror0: there is a volume of that name'

echo 'no snapshot is merged under a saved guest'
on node1 'vg-tool lvcreate -q -s -L 4M -n then vg/small'
put xen/saved/asleep "$(on node1 'vg-tool lvs --noheadings -o vg_uuid,lv_uuid vg/small' | tr -d ' -' |
    jq -Rc '{token: "t", file: "/f", host: "node2", since: 1, start: 1, volumes: [.]}')"
fails 5 on node1 'vg-tool lvconvert --merge vg/then'
says 'vg/small belongs to the saved domain asleep'
on node1 'vg-tool lvremove -q -y vg/then'

echo 'a backup that cannot be written, or is not whole'
before=$(things)
fails 1 on node1 'domu-backup nobody /var/nobody'
says 'no such domain'
fails 2 on node1 'domu-backup web /dev/full'
says 'cannot be written'
on node1 'domu-backup web /var/web'
fails 1 on node1 'head -c 1000000 /var/web | domu-restore - cut'
says 'is not whole'
equal 'what is there' "$(things)" "$before"

echo 'a domain on a snapshot is saved with the size of its origin'
on node1 "vg-tool lvcreate -q -s -L 4M -n cow vg/small; echo \"disk = [ 'phy:vg/cow,xvda,w' ]\" >/run/cow"
equal 'MiB in the backup' $(($(on node1 'domu-backup --file /run/cow cow - | wc -c') >> 20)) 8

echo 'of a mirror in partitions only the current copy is saved, and the restored one is whole'
on node1 'set -e; vg-tool lvcreate -q -y -n db0 -L 8M vg /dev/vdc; vg-tool lvcreate -q -y -n db1 -L 8M vg /dev/etherd/e0.1
    for half in 0 1; do
        echo 2048,8192,R | sfdisk -q --no-reread --no-tell-kernel /dev/vg/db$half
        dmsetup create p$half --table "0 8192 linear /dev/vg/db$half 2048"
    done
    mdadm -q --create /dev/md9 --run -l 1 -n 2 -e 1.2 --assume-clean /dev/mapper/p0 /dev/mapper/p1
    mdadm -q /dev/md9 --fail /dev/mapper/p0; echo newest | dd of=/dev/md9 conv=fsync status=none
    mdadm -q --stop /dev/md9; dmsetup remove p0 p1; vg-tool lvchange -an vg/db0 vg/db1; cat >/etc/xen/db' <<'END'
name = "db" # disk = [ 'phy:vg/small,xvdb,w' ]
uuid = "8f07fe28-753f-4729-976d-bdbd892f949a"
vif = [ 'mac=aa:00:0a:00:00:0a, bridge=xenbr0' ]
disk = [ 'phy:vg/db0,xvda,w', "vdev=xvdb, target=/dev/mapper/vg-db1", '/srv/cd.iso,,xvdc,cdrom' ]
END
# vg-keeper writes this record where Xen runs.
record=$(on node1 'vg-tool lvs --noheadings -o lv_full_name,vg_uuid,lv_uuid vg/db0 vg/db1' | jq -Rsc '[splits("\n") | select(. != "") | [splits(" +")]
    | {volume: .[1], id: (.[2] + .[3] | gsub("-"; "")), array: "a", current: (.[1] == "vg/db1"), since: 1}] | {generation: 1, copies: .}')
put xen/copies/db "$record"
fails 1 on node2 'domu-new db --from vg/small --no-enroll'
says 'a stopped domain of that name has the volume vg/db0'
on node2 'dmesg -c' >/dev/null
on node1 'domu-backup db -' | tee "$tmp/db" | on node2 'domu-restore - copy'
equal "what the host's md has seen of it" "$(on node2 dmesg | grep -E ' md[0-9:/]')" ''
equal 'MiB in the backup' $(($(wc -c <"$tmp/db") >> 20)) 8
equal 'the disks' "$({ disk_of copy0 && disk_of copy1; } | sort | xargs)" '/dev/etherd/e0.1 /dev/vdc'
for half in 0 1; do
    equal "half $half" "$(on node2 "vg-tool lvchange -aey vg/copy$half; dmsetup create p --table '0 8192 linear /dev/vg/copy$half 2048'
        mdadm --examine /dev/mapper/p | sed -n 's/.*Array State : \(..\).*/\1/p'
        mdadm -q --assemble --run --readonly /dev/md9 /dev/mapper/p; head -n 1 /dev/md9; mdadm -q --stop /dev/md9; dmsetup remove p" | xargs)" 'AA newest'
done
# is_whole: md runs the devices p0 and p1 as one mirror with the newest data, without a resync.
is_whole() {
    equal "$1" "$(on node2 'mdadm -q --assemble /dev/md9 /dev/mapper/p0 /dev/mapper/p1; head -n 1 /dev/md9
        cd /sys/block/md9/md; cat degraded resync_start; cd /; mdadm -q --stop /dev/md9' | xargs)" 'newest 0 none'
}
on node2 'for half in 0 1; do dmsetup create p$half --table "0 8192 linear /dev/vg/copy$half 2048"; done'
is_whole 'both halves'
for version in 0.90 1.0; do
    # The copy is made while the array is dirty and degraded, and of its second member.
    on node2 "set -e; cd /dev/mapper; wipefs -qa p0 p1; mdadm -q --create /dev/md9 --run -l 1 -n 2 -e $version -b internal missing p1
        echo 0 >/sys/block/md9/md/safe_mode_delay; echo newest | dd of=/dev/md9 conv=fsync status=none
        dd if=p1 of=/run/half bs=1M iflag=direct status=none; mdadm -q --stop /dev/md9
        cat /run/half" >"$tmp/half"
    copies='["vg/0", "vg/1"]' backup_of "$tmp/half" | on node2 "set -e; domu-restore --only vg/0 - md$version; for half in 0 1; do
        vg-tool lvchange -aey vg/md${version}_\$half; dd if=/dev/vg/md${version}_\$half of=/dev/mapper/p\$half bs=1M oflag=direct status=none; done"
    is_whole "version $version"
done
on node2 'dmsetup remove p0 p1'
on node2 'cat /etc/xen/copy.cfg' >"$tmp/copy.cfg"
! grep -e 8f07fe28 -e 0a:00:00:0a "$tmp/copy.cfg" || fail 'the copy has the identity of its original'
equal 'its file' "$(sed 's/"[0-9a-f-]\{36\}"/UUID/; s/mac=[0-9a-f:]\{17\}/MAC/' "$tmp/copy.cfg")" "name = \"copy\" # disk = [ 'phy:vg/small,xvdb,w' ]
uuid = UUID
vif = [ 'MAC, bridge=xenbr0' ]
disk = [ 'phy:/dev/vg/copy0,xvda,w', \"vdev=xvdb, target=/dev/vg/copy1\", '/srv/cd.iso,,xvdc,cdrom' ]"

echo "a larger clone of an XFS, as the paper's, and no address"
on node1 'set -e; vg-tool lvcreate -q -y -n virgin -L 300M vg; mkfs.xfs -q /dev/vg/virgin; mount -t xfs /dev/vg/virgin /mnt; cd /mnt
    mkdir bin sbin etc; cp /usr/bin/busybox bin/sh; ln -s /bin/sh sbin/init; cd /; umount /mnt; vg-tool lvchange -an vg/virgin'
on node1 'domu-new paper --guest-mirror --from vg/virgin --size 400M --no-enroll && vg-tool lvchange -aey vg/paper_mirror1'
equal 'the guest' "$(on node1 'mount -t xfs -o ro /dev/vg/paper_mirror1 /mnt; cd /mnt; cut -d " " -f 2,3 etc/fstab
    tail -n 1 etc/network/interfaces; df -Pm . | awk "END { print (\$2 > 310) }"' | xargs)" '/ xfs iface eth0 inet dhcp 1'
