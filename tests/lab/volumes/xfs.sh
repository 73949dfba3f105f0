#!/bin/sh
# lvextend -r grows a mounted XFS. What XFS cannot do is refused before the volume changes.
. "$(dirname -- "$0")/lib.sh"
new_group 4M
vg-tool lvcreate -q -y -n x -L 320M v
mkfs.xfs -q /dev/v/x
! vg-tool lvextend -r -L +80M v/x || fail 'it has grown while it was not mounted'
/usr/bin/mount /dev/v/x /mnt
! vg-tool lvreduce -r -f -L 300M v/x || fail 'it has shrunk'
equal 'the volume' "$(column x lv_size)" 320.00m
vg-tool lvextend -q -r -L +80M v/x >/dev/null
equal 'blocks of 4 KiB' "$(xfs_growfs -n /mnt | sed -n 's/^data .* blocks=\([0-9]*\).*/\1/p')" 102400
umount /mnt
vg-tool vgremove -q -y v
