#!/bin/sh
# A host with an old log does not go on alone while it hears a host with a newer one, whatever a person types. It would
# start a guest that runs there. What cluster-stat advises instead, typed as printed, brings the quorum back.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
requires cluster-fence

shows() { stat "$1" | grep -- "$2"; }

fence_conf 4 "keyfile=\"$tmp/key\""
sed -i 's/<fence_daemon /&boot_delay="4" /' "$tmp/cluster.conf"
for number in 1 2 3 4; do power "$number"; done
for number in 1 2 3 4; do
    mkdir -p "$tmp/h$number/xl/domains" "$tmp/h$number/log"
    quorate "$number"
    keeper "$number"
done
for number in 1 2 3 4; do wait_for 20 reported "$number"; done
guest web 64 vg/spare
on 1 xen-domctl create "$tmp/web.cfg" >/dev/null
on 1 xen-domctl enroll "$tmp/web.cfg" --prefer "$net.1,$net.2" >/dev/null

echo 'host 1 dies and loses its vote, then hosts 3 and 4 die together'
power_cut 1
wait_for 40 runs web 2
wait_for 30 shows 2 '^votes *3 of 3'
broken
power_cut 3
power_cut 4
wait_for 30 shows 2 --i-am-the-newest

echo 'host 1 returns, and names the host with the newer log'
power_on 1
wait_for 30 shows 1 "$net.2 has a newer log"
shows 1 "# on $net.2: cluster-stat"
! shows 1 --i-am-the-newest || fail 'the host with the old log offers to go on'
fails 1 on 1 cluster-fence --yes --ack "$net.3" --ack "$net.4" --i-am-the-newest
grep "$net.2 has a newer log than this host: type this command there" "$tmp/err"

echo 'that host goes on, and the guest runs once'
on 2 sh -c "$(stat 2 | sed -n 's/^ *# \(cluster-fence .*--i-am-the-newest\)$/\1/p') --yes" 2>"$tmp/err"
quorate 2 1
wait_for 30 member 1
wait_for 30 planned_nothing
runs web 2 || fail "web is on $(place web)"
