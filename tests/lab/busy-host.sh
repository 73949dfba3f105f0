#!/bin/sh
# A guest gets a new disk while both hosts are starved of CPU. No connection breaks, no leg is dropped, and no finding blames a
# disk. The README's cluster, with Xen.
# shellcheck disable=SC2016 # commands for the hosts
export TRANSPORT=nvme
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
hosts_up 2
cleanup clues
a_kept_domain

connections() { for host in node1 node2; do on $host 'cat /sys/block/nvme*/device/subsysnqn' | sort -u; done; }
legs() { ask cluster-stat keys xen/mirrors/ | cut -f 4 | jq -r '.legs[] | select(.volume | test("root")) | "\(.current) \(.since)"'; }
note_findings() {
    while sleep 1; do ask cluster-stat --check --json | jq -r '.findings[] | "\(.cause): \(.what) # \(.command)"' || :; done
}
# starves HOST LOOPS: that many endless loops run there, until /run/starves is removed.
starves() {
    on "$1" "touch /run/starves; for loop in \$(seq $2); do"'
        setsid timeout 1200 sh -c "while [ -e /run/starves ]; do :; done" >/dev/null 2>&1 </dev/null &
    done'
}

connected=$(connections)
before=$(legs)
start findings note_findings
mark
starves "$other" 40
starves "$here" 8
measured 'the start of the load' $(($(now) - marked))
mark
on "$here" 'xen-domctl set web --new-disk xvdb=32m'
measured 'a new disk on starved hosts' $(($(now) - marked))
for host in node1 node2; do on $host 'rm /run/starves'; done

has_disk() { in_guest 'cat /sys/block/xvdb/size' | grep -x 65536; }
wait_for 30 has_disk
runs_on
equal 'the connections' "$(connections)" "$connected"
equal 'the legs, and since when they are in sync' "$(legs)" "$before"
sort -u "$tmp/findings" | sed 's/^/    found: /'
! grep -E '^(disk-|no-storage|away)|cluster-setup replace' "$tmp/findings" || fail 'a finding blames a sound disk or host'
wait_for 60 ask cluster-stat --check
