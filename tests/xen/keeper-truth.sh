#!/bin/sh
# A broken rule of placement, a seal, a pause, a crash and a reboot loop are all told, or counted.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
finding() { on 3 cluster-stat --check --json | jq -er --arg cause "$1" '.findings[] | select(.cause == $cause) | .command'; }
away() { on 3 cluster-stat availability --json | jq -e "select(.domain == \"ns2\").away | $1"; }
printf '#!/bin/sh\njq -r .summary >>%s/alerts\n' "$tmp" | install -D /dev/stdin "$tmp/notify.d/file"
cluster_of 3
receive 2
guest ns1 64 vg/spare
guest ns2 64 xen/guest
for name in ns1 ns2; do on 1 xen-domctl create "$tmp/$name.cfg"; done
on 1 xen-domctl enroll "$tmp/ns1.cfg"
on 1 xen-domctl enroll "$tmp/ns2.cfg" --apart ns1 --prefer "$net.2"

echo 'the advice moves the guest that prefers another host'
wait_for 10 finding 'misplaced ns2'
on 3 sh -c "$(finding 'misplaced ns2')"
wait_for 20 counted ns2 2
equal places "$(place ns1) $(place ns2)" '1 2'
wait_for 10 on 3 cluster-stat --check
on 3 xen-domctl history ns2 | grep -A 1 "$net.3 .*xen-domctl balance" | grep "has moved to $net.2"
on 2 cluster-stat --metrics - >"$tmp/metrics"
equal 'processor times' "$(grep ^fivenines_domain_cpu "$tmp/metrics")" 'fivenines_domain_cpu_seconds_total{domain="ns2"} 9.5'
grep "^fivenines_node_free_memory_bytes{node=\"$net.3\"} 4294967296" "$tmp/metrics"

echo 'a seal'
echo facts >"$tmp/2.sealed"
wait_for 10 away '.network >= 2'
alive=$(cat "$tmp/h2/lib/alive")
wait_for 20 away '.network >= 13'
equal 'from when a power cut would count' "$(cat "$tmp/h2/lib/alive")" "$alive"
: >"$tmp/2.sealed"
on 3 script -qec cluster-stat /dev/null | grep -E 'ns2 .* [1-9][0-9]*s  up'

echo 'a pause'
on 1 xen-domctl pause ns1
wait_for 15 finding 'down ns1'
on 3 xen-domctl list --cluster | grep '^ns1 .*paused'
fails 1 on 3 xen-domctl start ns1
grep 'is paused on' "$tmp/err"
on 1 sh -c "$(finding 'down ns1' | sed -n "s/^ssh $net.1 //p")"
wait_for 10 on 3 cluster-stat --check

echo 'a crash'
ends ns1 3
wait_for 20 grep 'ns1 crashed' "$tmp/alerts"
on 3 sh -c "$(finding 'crashed ns1')" | grep 'has crashed'

echo 'a reboot loop'
has_seen() { [ "$(on 3 xen-domctl history ns2 | grep -c reboot)" -ge "$1" ]; }
for boots in 1 2 3 4; do
    on 2 xl reboot -w -F "$(cut -d ' ' -f 1 "$tmp/h2/xl/domains/ns2")"
    : >"$tmp/h2/xl/released"
    wait_for 10 has_seen $boots
    wait_for 10 runs ns2 2
done
wait_for 10 finding 'down ns2'
on 3 cluster-stat --metrics - | grep -x 'fivenines_domain_up{domain="ns2"} 0'
away '.unknown >= 10'
