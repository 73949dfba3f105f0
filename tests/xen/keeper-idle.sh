#!/bin/sh
# Keepers hold nothing. So when all links of all hosts are out and no domain runs, no host is fenced or reset.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
. "$top/tests/lib/spaces.sh"

spaces 3
fence_conf 3 "keyfile=\"$tmp/key\""
# All hosts write to the same watchdog, which only notes that.
mkfifo "$tmp/dog"
exec 9<>"$tmp/dog"
start fed cat "$tmp/dog"
sed -i 's|<clusternodes>|<watchdog device="/proc/self/fd/9" timeout="2" quorum_grace="0"/>&|' "$tmp/cluster.conf"
for number in 1 2 3; do power_on "$number"; done
for number in 1 2 3; do wait_for 20 reported "$number"; done
armed() { ctl 1 '{"id":1,"op":"fences"}' | jq '[.ok.fences.nodes[] | select(.armed)] | length'; }

cut 1 2 3
for number in 1 2 3; do wait_for 20 inquorate "$number"; done
# The length of the outage is what is tested.
sleep 30
# Two hosts are back first, so that they could fence the third one.
mend 1 2
quorate 1 2
wait_for 20 members 1 2
equal 'armed hosts' "$(armed)" 0
mend 3
for number in 1 2 3; do wait_for 20 members "$number" 3; done
alive 1 2 3
for number in 1 2 3; do running "$(cat "$tmp/h$number/keeper.pid")" || fail "keeper $number has ended"; done
equal 'fencings' "$(grep -c '^off' "$tmp/room/log")" 0
[ ! -s "$tmp/fed" ] || fail 'a watchdog was armed'

echo 'a domain does arm its host'
guest web 64 vg/spare
# The host may not have its lease again yet.
wait_for 20 on 1 xen-domctl create "$tmp/web.cfg"
wait_for 20 test -s "$tmp/fed"
equal 'armed hosts' "$(armed)" 1
