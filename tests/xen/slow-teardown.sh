#!/bin/sh
# On a busy host xl's monitor process takes long to remove a domain. `xen-domctl shutdown' leaves the domain to it, also
# after a signal, and takes over as soon as it dies.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"

at a xen-domctl create "$tmp/$domain.cfg"
: >"$tmp/a/xl/lingers"
start "xl-$domain.log" sleep 600
monitor=$pid
start shutdown.log at a sh -c "echo \$\$ >'$tmp/pid'; exec xen-domctl shutdown $domain"
shutdown=$pid
wait_for 10 grep -e ---s-- "$tmp/a/xl/domains/$domain"
# The length is the test.
sleep 25
kill "$(cat "$tmp/pid")"
sleep 5
[ -e "$tmp/a/xl/domains/$domain" ] || fail 'the domain was destroyed under its monitor'

end "$monitor"
ended=$(date +%s)
wait "$shutdown" || fail "$(cat "$tmp/shutdown.log")"
[ $(($(date +%s) - ended)) -lt 30 ] || fail 'a dead monitor was waited for'
nowhere || fail 'something is left'
