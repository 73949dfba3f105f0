# The guest drops the other half by itself. While it fills that half again, its own host dies. The domain waits for that
# host.
# shellcheck shell=sh disable=SC2154,SC2034 # see lib-failures.sh
in_guest "mdadm /dev/md0 --fail /dev/xvda${other#node}; echo 1024 >/sys/block/md0/md/sync_max"
only_current "$here"
is_filling() { in_guest 'cat /proc/mdstat' | grep -q recovery; }
wait_for 30 is_filling
on "$other" 'vg-tool lvs; cluster-stat; xen-domctl copies' || :
fails 1 ask xen-domctl maintenance "$here" on
runs_on
"$LAB" kill "$here"
stays_off
boots "$here"
comes_back
