#!/bin/sh
# A keeper that hangs is killed, so that init starts it again, and the other hosts see that. One that crashes is seen too.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"

cluster_of 3
guest web 64 vg/spare
on 1 xen-domctl create "$tmp/web.cfg"
on 1 xen-domctl enroll --copies 1 "$tmp/web.cfg"
tells() { on 1 cluster-stat | grep -F "$1"; }
tells_no_more() { ! tells "$1"; }
has_ended() { ! running "$1"; }

hung=$(cat "$tmp/h2/keeper.pid")
kill -STOP "$hung"
kill -KILL "$(cat "$tmp/h3/keeper.pid")"

echo 'another host sees the keeper that has crashed, and no longer counts on its host'
wait_for 40 tells "xen-keeper does not run on $net.3, so no domain starts there"

echo 'the one that hangs is killed'
wait_for 70 has_ended "$hung"
wait_for 20 tells "xen-keeper does not run on $net.2"

echo 'init starts it again, and the guest fails over to it'
keeper 2
wait_for 20 tells "xen-keeper hung on $net.2, and was restarted at"
tells_no_more "xen-keeper does not run on $net.2"
running "$(cat "$tmp/h1/keeper.pid")" || fail 'the idle keeper was killed'
power_cut 1
wait_for 60 runs web 2
