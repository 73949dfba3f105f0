#!/bin/sh
# Logs fill a host's disk: first there is a warning, and then new guests are refused.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
cluster_of 3
mount -t tmpfs -o size=1000k none "$tmp/h2/log"
cleanup "umount -l $tmp/h2/log"
guest web 64 vg/spare
on 1 xen-domctl create "$tmp/web.cfg"
finds() {
    # Any change of the keys makes the keepers look.
    ctl 1 '{"id":1,"op":"put","key":"xen-test","value":""}'
    [ "$({ on 1 cluster-stat --check --json || :; } | jq -r '.findings[].cause | select(startswith("host-"))')" = "$1" ]
}
logs_take() { head -c "$1" /dev/zero >"$tmp/h2/log/old"; }

logs_take 930k
wait_for 20 finds "host-tight $net.2"
logs_take 990k
wait_for 20 finds "host-full $net.2"
fails 1 on 1 xen-domctl enroll "$tmp/web.cfg"
grep "on $net.2, the disk of .* is nearly full" "$tmp/err"
logs_take 0
wait_for 20 finds ''
on 1 xen-domctl enroll "$tmp/web.cfg"
