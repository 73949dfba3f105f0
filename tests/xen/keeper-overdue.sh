#!/bin/sh
# All hosts lose their power, and the one that had a domain stays off. It gets a minute to boot, not the ten minutes of
# boot_delay. Then it is fenced, and the domain starts on another host. A host whose domain could not start
# without it keeps its time.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
. "$top/tests/lib/spaces.sh"

spaces 5
states_in_memory
cluster_of 5
guest web 64 vg/spare
on 1 xen-domctl enroll "$tmp/web.cfg" --prefer "$net.1,$net.2"
wait_for 30 counted web 1
guest bound 64 vg/template
on 1 xen-domctl enroll "$tmp/bound.cfg" --prefer "$net.5"
wait_for 30 counted bound 5
ctl 1 "$(jq -nc --arg home "$net.5" '{id: 1, op: "put", key: "xen/copies/bound",
    value: {generation: 0, copies: [], singles: [{volume: "vg/template", id: "x", home: $home}]} | tojson}')"
for number in 4 3 2 1 5; do power_cut "$number"; done
began=$(date +%s)
for number in 2 3 4; do power_on "$number"; done
between_looks=1
wait_for 45 runs web 2
switched 1 1 || fail 'host 1 was not fenced'
! switched 5 1 || fail 'host 5 was fenced, although its domain needs its disks'
[ $(($(date +%s) - began)) -ge 60 ] || fail 'host 1 had no time to boot'
