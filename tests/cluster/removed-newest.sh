#!/bin/sh
# A host that was removed while it was off hears nobody, because the others refuse it. It does not take them for lost.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires cluster-conf cluster-fence

shows() { stat "$1" | grep -- "$2"; }

conf 3
sed -i 's/<clusternodes>/<fence_daemon boot_delay="1"\/>&/' "$tmp/cluster.conf"
cp "$tmp/cluster.conf" "$tmp/3.conf"
for number in 1 2 3; do join "$number"; done
quorate 1 2 3
down 3
quorate 1 2
sed -e '/nodeid="3"/d' -e 's/config_version="1"/config_version="2"/' "$tmp/3.conf" >"$tmp/less.conf"
wait_for 20 cluster-conf --socket "$tmp/1.sock" update "$tmp/less.conf"
wait_for 20 shows 1 '^votes *2 of 2'

join 3
wait_for 20 shows 3 'has a newer cluster.conf, from which this host was removed'
! shows 3 --i-am-the-newest || fail 'a removed host offers to go on'
fails 1 cluster-fence --socket "$tmp/3.sock" --yes --ack "$net.1" --ack "$net.2" --i-am-the-newest
grep 'this host was removed' "$tmp/err"
fails 1 lock 3 -n anything -- true
