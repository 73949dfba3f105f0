#!/bin/sh
# Without a probe, the account follows a guest's disk requests: through a hang that its watchdog ends, a reboot and a stuck
# boot. Files stand in for the counters of xen-blkback. tests/lab/account.sh has real guests.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"

disk_of() { echo "$tmp/bus/xen-backend/devices/vbd-$1-51712"; }
# has_written ID COUNT: that domain has a disk, with so many writes.
has_written() {
    mkdir -p "$(disk_of "$1")/statistics"
    echo "$2" >"$(disk_of "$1")/statistics/wr_req"
}
value() { ctl 2 '{"id":1,"op":"get","key":"xen/outages/web"}' | jq -c '.ok.key.entry.value | fromjson'; }
ledger() { value | tee "$tmp/ledger.log" | jq -e "$1"; }
# put FILTER: changes the ledger, as an earlier keeper would have.
put() { ctl 2 "$(value | jq -c "{id: 1, op: \"put\", key: \"xen/outages/web\", value: ($1 | tojson)}")" | grep '"ok"'; }
# is_booked WHY FROM: the last outage has that reason, and lasts from then until the write that follows now.
is_booked() {
    until=$(date +%s)
    has_written "$(cut -d ' ' -f 1 "$tmp/h1/xl/domains/web")" 1
    wait_for 10 ledger ".open == null and (.outages[-1] | .why == \"$1\" and .from + .seconds >= $until)"
    ledger ".outages[-1] | (.from - $2 | fabs) <= 3 and .from + .seconds <= $until + 3" || fail "not from $2 to $until: $(value)"
}

has_written 1 0
mount --bind "$tmp/bus" /sys/bus
cluster_of 2
guest web 64 xen/guest
on 1 xen-domctl create "$tmp/web.cfg"
on 1 xen-domctl enroll "$tmp/web.cfg" --prefer "$net.1"
has_written 1 7
wait_for 10 counted web 1

echo 'a hang counts from the last write'
has_written 1 8
hung=$(date +%s)
# The length of the hang is what is tested.
sleep 7
has_written 2 0
rm -r "$(disk_of 1)"
ends web 4
wait_for 10 runs web 1
is_booked crash "$hung"
on 2 xen-domctl history web | grep 'hung until its watchdog'
ledger '.boot == "writes"'

echo 'a reboot counts until the first write'
has_written 3 0
rm -r "$(disk_of 2)"
rebooted=$(date +%s)
on 1 xl reboot -w -F 2
: >"$tmp/h1/xl/released"
wait_for 10 eval 'on 2 xen-domctl history web | grep "has rebooted"'
is_booked unknown "$rebooted"

echo 'a stuck boot outlasts its keeper, and the history has stalls'
end "$(cat "$tmp/h1/keeper.pid")"
has_written 3 0
stuck=$(($(date +%s) + 3))
put '.from -= 900 | .outages = [{from: .from, seconds: 12, why: "storage"}] + .outages'
put ".boot = \"stuck\" | .open = {from: $stuck, why: \"unknown\"}"
keeper 1
wait_for 20 eval 'on 2 cluster-stat --check | grep "CRITICAL.*web hangs on .*stuck in its boot"'
is_booked unknown "$stuck"
on 2 xen-domctl history web | sed -n 2p | grep 'xen-keeper  *waited for a disk for 12s$'
