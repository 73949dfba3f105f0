#!/bin/sh
# `xen-keeper': when a host is certainly off, its enrolled domains start on another host, each once. What a person has
# stopped stays stopped. A keeper that ends and is started again changes nothing.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"

cluster_of 3
echo 'an enrolled domain that runs nowhere is started'
guest web 64 vg/spare
guest db 64 vg/template
on 1 xen-domctl create "$tmp/web.cfg"
on 1 xen-domctl enroll "$tmp/web.cfg"
on 1 xen-domctl enroll "$tmp/db.cfg" --prefer "$net.2"
wait_for 20 runs db 2
wait_for 20 planned_nothing
runs web 1 || fail "web is on $(place web)"

echo 'a person stops a domain, here while it runs and there while it does not'
on 2 xen-domctl shutdown db
equal "state of db" "$(kept db)" stopped
fails 1 on 2 xen-domctl shutdown db
equal "place of db" "$(place db)" ''

echo 'keepers that are killed and started again change nothing'
for number in 1 2 3; do
    kill -KILL "$(cat "$tmp/h$number/keeper.pid")"
    keeper "$number"
done
equal "places" "$(place web) $(place db)" '1 '

echo 'nor does a cluster-join that ends and is started again'
down 2
again 2
wait_for 30 quorate 1 2 3
running "$(cat "$tmp/h2/keeper.pid")" || fail "the keeper has ended: $(cat "$tmp"/keeper2-*.log)"
equal "places" "$(place web) $(place db)" '1 '
starts=$(started)

echo 'nothing starts elsewhere while the lost host may still run'
broken
power_cut 1
wait_for 30 switched 1 1
wait_for 30 fencing_fails
on 2 xen-domctl explain web >"$tmp/out"
grep -q "^$net.1 .*has it" "$tmp/out" || fail "$(cat "$tmp/out")"
equal "starts" "$(started)" "$starts"
on 2 xen-domctl list --cluster >"$tmp/out"
grep -q "^web .* lost (with $net.1; it starts elsewhere once that host is fenced)" "$tmp/out" || fail "$(cat "$tmp/out")"

echo 'when it is off, its domain starts on one of the others'
well
wait_for 60 sh -c "[ -e '$tmp/h2/xl/domains/web' ] || [ -e '$tmp/h3/xl/domains/web' ]"
wait_for 20 planned_nothing
equal "starts" "$(started)" "$((starts + 1))"
equal "place of db" "$(place db)" ''
web=$(place web)

echo 'the host returns, and everything stays where it is'
power_on 1
wait_for 30 member 1
wait_for 20 reported 1
equal "places" "$(place web) $(place db)" "$web "

echo 'a guest that was powered off inside stays off and gives back its volumes'
wait_for 20 counted web "$web"
ends web 0
wait_for 30 sh -c "[ \"\$(ls '$tmp/vg' | grep -c '^spare\.')\" = 0 ]"
wait_for 20 nowhere web
equal "state of web" "$(kept web)" stopped
on 2 xen-domctl list --cluster >"$tmp/out"
grep -q "^web .* stopped (it was powered off inside; .*; last ran on $net.$web)" "$tmp/out" || fail "$(cat "$tmp/out")"

echo 'a person starts it again by its name, and it is kept running'
on 3 xen-domctl create web
equal "state of web" "$(kept web)" up
ends web 3
wait_for 30 runs web 3
equal "state of web" "$(kept web)" up

echo 'a guest that wanted to reboot, and that xl has only left in its table, is started again'
id=$(cut -d' ' -f1 "$tmp/h3/xl/domains/web")
echo "$id ---sr- $(cut -d' ' -f3 "$tmp/h3/xl/domains/web")" >"$tmp/h3/xl/domains/web"
: >"$tmp/h3/xl/released"
rebooted() { grep -q -- '-b----' "$tmp/h3/xl/domains/web" && [ "$(cut -d' ' -f1 "$tmp/h3/xl/domains/web")" != "$id" ]; }
wait_for 30 rebooted

echo 'a guest that stops answering its probe counts as away, and is not restarted'
answers_probe() { start probe.log python3 -m http.server --bind "$net.3" --directory "$tmp/agents" $((port + 1)); }
# outage_is WHY: the cause of the present outage of web, or null.
outage_is() {
    ctl 1 '{"id":1,"op":"get","key":"xen/outages/web"}' | jq -e ".ok.key.entry.value | fromjson.open.why == $1"
}
answers_probe
on 3 xen-domctl enroll "$tmp/web.cfg" --probe "$net.3:$((port + 1))"
wait_for 20 outage_is null
starts=$(started)
end "$pid"
wait_for 20 outage_is '"unknown"'
answers_probe
wait_for 20 outage_is null
equal "starts" "$(started)" "$starts"

echo 'a domain that xl cannot build anywhere is critical, and is tried until it runs'
guest bad 64 xen/guest
for number in 1 2 3; do : >"$tmp/h$number/xl/fail-create"; done
on 1 xen-domctl enroll "$tmp/bad.cfg"
waits_for_try() {
    on 1 xen-domctl explain bad >"$tmp/out"
    [ "$(grep -c "^$net.* could not start it" "$tmp/out")" = 3 ] && grep 'the next try is in [0-9]* s, on ' "$tmp/out"
}
wait_for 60 waits_for_try
fails 2 on 1 cluster-stat --check
rm "$tmp/h2/xl/fail-create"
wait_for 60 runs bad 2
rm "$tmp/h1/xl/fail-create" "$tmp/h3/xl/fail-create"
equal "state of bad" "$(kept bad)" up

echo 'an unenrolled domain runs on, and leaves no key'
on 1 xen-domctl unenroll web
runs web 3 || fail "web is on $(place web)"
ctl 1 '{"id":1,"op":"keys","prefix":"xen/domain/"}' >"$tmp/out"
grep -q 'xen/domain/web' "$tmp/out" && fail "$(cat "$tmp/out")"
fails 1 on 1 xen-domctl unenroll web

echo 'what a host runs when it leaves by force may run on, and is not started elsewhere, even if no keeper has seen it'
runs bad 2 || fail "bad is on $(place bad)"
for number in 1 3; do kill -KILL "$(cat "$tmp/h$number/keeper.pid")"; done
on 2 cluster-leave --force --wait >/dev/null 2>"$tmp/err"
grep -q 'D_bad.*: this lock is released' "$tmp/err" || fail "$(cat "$tmp/err")"
given_up() { on 1 xen-domctl list --cluster --json | jq -r 'select(.name == "bad").kept' | grep -qx given-up; }
wait_for 20 given_up
for number in 1 3; do keeper "$number"; done
on 1 xen-domctl explain bad | grep -q "$net.2 has left the cluster while it had the domain" || fail "$(on 1 xen-domctl explain bad)"
runs bad 2 || fail "bad is on $(place bad)"
