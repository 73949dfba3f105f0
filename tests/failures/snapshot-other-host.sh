# The guest's volume has a snapshot on the other host, which loses its power. The guest goes on, and its volume can still get
# new tables. The metadata says that the snapshot is invalid, because its own header cannot.
# Needs raid1.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
on "$here" "vg-tool lvcreate -s -L 64M -n before vg/root /dev/etherd/e0.$((${other#node} - 1))"
goes_on
mark
"$LAB" kill "$other"
runs_on 11000
only_current "$here"
await "$here" 30 'vg-tool lvchange --refresh vg/root'
boots "$other"
all_is_whole
check_says 'the snapshot vg/before is lost'
on "$here" 'vg-tool lvs vg/before | grep swi-I && vg-tool lvremove -y vg/before'
runs_on
