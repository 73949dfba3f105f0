#!/bin/sh
# A restart of the host's network takes a guest's port out of its bridge. The keeper puts it back, and a guest that it
# cannot help is not up.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
requires ping xen-keeper

net() { ip -n "$(ns a)" "$@"; }
ifup() { net link add xenbr0 up type bridge && net address add 192.0.2.1/24 dev xenbr0; }
answers() { in_ns a ping -c 1 -W 1 192.0.2.10; }
is_told() { at b cluster-stat --check | grep "$1"; }
stands() { at b xen-domctl explain web | grep "^web: $1"; }
ledger() { ask b '{"id":1,"op":"get","key":"xen/outages/web"}' | tee "$tmp/ledger.log" | jq -e ".ok.key.entry.value | fromjson | $1"; }
ifup
guest web "vif = [ 'bridge=xenbr0' ]" phy:vg/spare,xvda,w
at a xen-domctl create "$tmp/web.cfg"
netns web
net link add vif1.0 up type veth peer name eth0 netns "$(ns web)"
net link add vif1.1 up type veth
in_ns web sh -ec 'ip link set eth0 up; ip address add 192.0.2.10/24 dev eth0'

echo 'the port was lost before the keeper began'
# shellcheck disable=SC2016 # expanded by that sh
start keeper.log at a env PATH="$top/tests/lib/mocks:$PATH" XEN_KEEPER_RUN="$tmp/a/keeper" sh -c 'echo $$ >"$0"; exec xen-keeper' "$tmp/keeper.pid"
cleanup "end \"\$(cat '$tmp/keeper.pid')\""
wait_for 10 answers
at a xen-domctl enroll --best-effort "$tmp/web.cfg" >/dev/null
wait_for 10 ledger .place

echo 'the bridge is gone for a while'
net link delete xenbr0
wait_for 30 is_told 'CRITICAL.*web hangs on .*: its network port is down, or in no bridge'
stands hangs
ifup
began=$(date +%s)
in_ns web ip neighbour flush all
wait_for 10 answers
[ $(($(date +%s) - began)) -le 10 ] || fail 'that took more than ten seconds'
wait_for 10 stands up
wait_for 10 ledger '.open == null and ([.outages[]?.seconds] | add >= 10)'
equal 'the ports of the bridge' "$(net -j link show master xenbr0 | jq -r '.[].ifname')" vif1.0
