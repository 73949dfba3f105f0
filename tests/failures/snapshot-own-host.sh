# The guest's volume has a snapshot on the guest's host, which loses its power. The domain starts on the other one, and the
# snapshot is invalid when its disk returns.
# Needs raid1.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
on "$here" 'vg-tool lvcreate -s -L 64M -n before vg/root /dev/vdc'
check_says 'web cannot migrate while vg/root has the snapshot vg/before'
goes_on
loses_power_and_is_fenced "$here"
comes_back "$other"
boots "$here"
all_is_whole
check_says 'the snapshot vg/before is lost'
on "$here" 'vg-tool lvs vg/before | grep swi-I && vg-tool lvremove -y vg/before'
