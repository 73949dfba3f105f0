#!/bin/sh
# `xen-domctl create', `list', `shutdown' and `destroy': a domain has its lock and its volumes while it runs, frees both
# after any failure, and is never started by a second host.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
cfg=$tmp/$domain.cfg

echo 'a start waits for a program that has the lock for a moment, as keepers do after a fencing'
mkfifo "$tmp/go"
start holder.log at b clvm-lock -m CR "D_$domain" -- head -c 1 "$tmp/go"
locks_show() { at a clvm-lock list | grep -q "$1"; }
wait_for 10 locks_show "D_$domain"
start create.log at a xen-domctl create "$cfg"
wait_for 10 locks_show wait
echo >"$tmp/go"
wait "$pid" || fail "$(cat "$tmp/create.log")"
runs_on a
grep -q '^cmdline = "root=/dev/md0 ro ip=10.0.0.10 console=hvc0"$' "$tmp/a/run/$domain.cfg" || fail "resolved: $(cat "$tmp/a/run/$domain.cfg")"
equal "mode of the resolved file" "$(stat -c %a "$tmp/a/run/$domain.cfg")" 600

echo 'a running domain is not started again, here or elsewhere'
fails 1 at a xen-domctl create "$cfg"
grep -q 'runs here already' "$tmp/err" || fail "$(cat "$tmp/err")"
fails 1 at b xen-domctl create "$cfg"
grep -q "$domain: is on 10.77.0.1 since 2.* UTC; see xen-domctl list --cluster" "$tmp/err" || fail "$(cat "$tmp/err")"
fails 1 at b xen-domctl destroy "$domain"
grep -q 'is on 10.77.0.1' "$tmp/err" || fail "$(cat "$tmp/err")"
runs_on a

echo 'lists'
equal "xm's table" "$(at a xen-domctl list | awk '{ print $1, $5 }')" "Name State
Domain-0 r-----
$domain -b----"
equal "json" "$(at a xen-domctl list --json | jq -r 'select(.id > 0) | "\(.name) \(.memory) \(.state)"')" "$domain 64 -b----"
equal "from the other host" "$(at b xen-domctl list --cluster | awk 'NR > 1 { print $1, $2 }')" "$domain 10.77.0.1"
equal "complaints of a witness" "$(at b env XL="$tmp/no-xl" xen-domctl list --cluster 2>&1 >/dev/null)" ''
at a env XL="$tmp/no-xl" xen-domctl list --cluster 2>&1 | grep no-xl || fail "the domain's host says nothing of its xl"

echo 'a domain that stopped by itself is started again, or cleaned away'
rm "$tmp/a/xl/domains/$domain"
equal "ended" "$(at a xen-domctl list --cluster --json | jq -r .running)" false
at a xen-domctl create "$cfg"
runs_on a
rm "$tmp/a/xl/domains/$domain"
at a xen-domctl shutdown "$domain"
nowhere || fail "something is left"

# reboots: the guest on host a reboots. As with xl, a process removes the domain and starts it again, here once $tmp/back
# is there. The process ends with the domain.
reboots() {
    rm -f "$tmp/back"
    # shellcheck disable=SC2016 # expanded by that sh
    start "xl-$domain.log" sh -c 'rm "$1"
        until [ -e "$2" ]; do sleep 0.02; done
        echo "77 -b----" >"$1"
        for i in $(seq 200); do [ -e "$1" ] || exit 0; sleep 0.1; done' sh "$tmp/a/xl/domains/$domain" "$tmp/back"
    monitor=$pid
    wait_for 10 test ! -e "$tmp/a/xl/domains/$domain"
}
# soon: the domain comes back while the next command runs.
soon() { { sleep 1 && : >"$tmp/back"; } & }

echo 'a guest that reboots is missing in the list of xl, and is neither started twice nor taken for gone'
at a xen-domctl create "$cfg"
reboots
equal "its state" "$(at a xen-domctl list --cluster | awk 'NR > 1 { print $NF }')" reboots
soon
fails 1 at a xen-domctl create "$cfg"
grep -q 'runs here already, as .* with id 77' "$tmp/err" || fail "$(cat "$tmp/err")"
at a xen-domctl destroy "$domain"
wait "$monitor"
at a xen-domctl create "$cfg"
for command in destroy shutdown; do
    reboots
    soon
    at a xen-domctl $command "$domain"
    wait "$monitor"
    nowhere || fail "something is left after $command"
    [ $command = shutdown ] || at a xen-domctl create "$cfg"
done

echo "the copy that a killed migration leaves does not count as up, although the process of xl 4.20 stays with it"
at a xen-domctl create "$cfg"
start "xl-$domain.log" sleep 600
awk '{ $2 = "---ss-"; print }' "$tmp/a/xl/domains/$domain" >"$tmp/a/xl/domains/$domain--migratedaway"
rm "$tmp/a/xl/domains/$domain"
equal 'whether it runs' "$(at a xen-domctl list --cluster --json | jq -r .running)" false
end "$pid"
at a xen-domctl destroy "$domain"
nowhere || fail "something is left"

echo "a twin that has its devices has such a process too, and is not taken for a guest that reboots"
start "xl-$domain--incoming.log" sleep 600
echo '79 --p---' >"$tmp/a/xl/domains/$domain--incoming"
: >"$tmp/a/run/$domain.twin"
at a xen-domctl create "$cfg"
equal "xl's domains" "$(ls "$tmp/a/xl/domains")" "$domain"
end "$pid"
at a xen-domctl destroy "$domain"

echo 'a domain whose lock a killed migration has offered is started here again'
at a xen-domctl create "$cfg"
runs_on a
rm "$tmp/a/xl/domains/$domain"
ask a "{\"id\":1,\"op\":\"offer\",\"resource\":\"D_$domain\",\"to\":\"10.77.0.2\"}" | grep -q offered || fail 'no offer'
# The domain could arrive just before the host has left, and would then run without its lock.
fails 1 at b cluster-leave --force
says "$domain is moving to this host"
equal "owner" "$(owner)" "10.77.0.1 offered"
at a xen-domctl create "$cfg"
runs_on a
at a xen-domctl shutdown "$domain"

echo 'shutdown waits for the guest, and says when it does not obey'
at b xen-domctl create "$cfg"
runs_on b
: >"$tmp/b/xl/hold-shutdown"
fails 2 at b xen-domctl shutdown "$domain" --wait 1
says "has not shut down after [0-9]* s: it runs here, with id [0-9]*; xen-domctl destroy ends it"
rm "$tmp/b/xl/hold-shutdown"
runs_on b
: >"$tmp/b/xl/reboots"
fails 1 at b xen-domctl shutdown "$domain"
says "has rebooted instead of shutting down: it runs here, with id"
rm "$tmp/b/xl/reboots"
runs_on b
echo '78 ---s--' >"$tmp/b/xl/domains/$domain"
fails 1 at b xen-domctl create "$cfg"
says "not started again: it has shut down here, with id 78; xen-domctl destroy $domain and create start it again"
at b xen-domctl destroy "$domain"
nowhere || fail "something is left"
at b xen-domctl create "$cfg"
at b xen-domctl shutdown "$domain"
nowhere || fail "something is left"

echo 'a start that fails gives back what it took'
: >"$tmp/a/xl/fail-create"
fails 2 at a xen-domctl create "$cfg"
rm "$tmp/a/xl/fail-create"
nowhere || fail "something is left"
sed "s/_mirror1/_mirror2/" "$cfg" >"$tmp/bad.cfg"
fails 2 at a xen-domctl create "$tmp/bad.cfg"
grep -q 'vg/blenke-web-00_mirror2: the volume group has no such volume' "$tmp/err" || fail "$(cat "$tmp/err")"
nowhere || fail "something is left"

echo 'an interrupted start is undone'
: >"$tmp/a/xl/hold-create"
start create.log at a sh -c "echo \$\$ >'$tmp/create.pid'; exec xen-domctl create '$cfg'"
creating=$pid
wait_for 10 test -e "$tmp/a/xl/at-create"
kill -INT "$(cat "$tmp/create.pid")"
status=0
wait "$creating" || status=$?
rm "$tmp/a/xl/hold-create"
equal "exit status" "$status" 2
nowhere || fail "something is left"

echo 'a domain whose volume was removed since is cleaned away'
at a xen-domctl create "$cfg"
rm "$tmp/a/xl/domains/$domain"
: >"$tmp/vg/removed-${domain}_mirror1"
rm "$tmp/vg/${domain}_mirror1.a"
at a xen-domctl destroy "$domain"
rm "$tmp/vg/removed-${domain}_mirror1"
nowhere || fail "something is left"

echo 'errors name the place'
printf 'name = "x"\nmemory = many\n' >"$tmp/bad.cfg"
fails 2 at a xen-domctl create "$tmp/bad.cfg"
equal "error" "$(cat "$tmp/err")" "xen-domctl: $tmp/bad.cfg:2:10: expected a string, a number or a list, found \`many'"
fails 1 at a xen-domctl create no-such-domain
fails 1 at a xen-domctl destroy no-such-domain

echo 'without cluster-join nothing starts'
fails 2 at a xen-domctl --socket "$tmp/nothing" create "$cfg"
grep -q 'is cluster-join running?' "$tmp/err" || fail "$(cat "$tmp/err")"
