# The guest drops the other half by itself. While it fills that half again, its own host dies. The domain waits for that
# host.
# shellcheck shell=sh disable=SC2154,SC2034 # see lib-failures.sh
disk=/dev/xvda${other#node}
in_guest "mdadm /dev/md0 --fail $disk"
only_current "$here"
# md stops at sync_max.
in_guest "mdadm /dev/md0 --remove $disk; echo 32768 >/sys/block/md0/md/sync_max; mdadm /dev/md0 --re-add $disk"
is_filling() { in_guest 'cat /proc/mdstat' | grep -q recovery; }
wait_for 30 is_filling
await "$other" 20 "vg-tool lvs 2>&1 | grep -q '$(half "$other") is an old copy.*% filled'"
fails 1 ask xen-domctl maintenance "$here" on
runs_on
"$LAB" kill "$here"
stays_off
boots "$here"
wait_for 60 all_joined
comes_back
