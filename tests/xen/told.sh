#!/bin/sh
# After a failure a command says what xl's list shows of the domain then. A domain does not move to a host that could not
# boot it.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
start_receive b
guest web '' 'phy:/dev/vg/spare,xvda,w'
at a xen-domctl create "$tmp/web.cfg"
id() { cut -d' ' -f1 "$tmp/a/xl/domains/web"; }

# breaks PHASE COMMAND...: a migration stops at that phase, the command runs, and then the migration fails.
breaks() {
    phase=$1
    shift
    : >"$tmp/a/xl/hold-$phase"
    : >"$tmp/a/xl/fail-$phase"
    start migrate.out at a xen-domctl migrate web 10.77.0.2
    moving=$pid
    wait_for 30 test -e "$tmp/a/xl/at-$phase"
    "$@"
    rm "$tmp/a/xl/hold-$phase"
    status=0
    wait "$moving" || status=$?
    rm "$tmp/a/xl/fail-$phase"
    equal "exit status" "$status" 2
    cp "$tmp/migrate.out" "$tmp/err"
}

echo 'a guest that runs on, one that has ended, one that was not resumed, one that cannot be seen'
breaks stream true
says "web: not moved: .*; it runs here, with id $(id)"
breaks stream rm "$tmp/a/xl/domains/web"
says 'web: not moved: .*; it has ended here; xen-domctl create web starts it again'
at a xen-domctl create "$tmp/web.cfg"
: >"$tmp/a/xl/fail-resume"
breaks rename true
rm "$tmp/a/xl/fail-resume"
says "web: not moved: .*; it is suspended here, as web with id $(id), and does not run; xen-domctl destroy web"
fails 1 at a xen-domctl migrate web 10.77.0.2
says 'web: cannot be moved: it is suspended here'
at a xen-domctl destroy web
at a xen-domctl create "$tmp/web.cfg"
breaks stream touch "$tmp/a/xl/fail-list"
rm "$tmp/a/xl/fail-list"
says 'web: not moved: .*; cannot tell whether it runs here; see xl list'

echo 'a guest that crashes soon after its arrival: the reason, from the log of xl'
: >"$tmp/b/xl/hold-built"
start migrate.out at a xen-domctl migrate web 10.77.0.2
moving=$pid
wait_for 30 test -e "$tmp/b/xl/at-built"
# shellcheck disable=SC2016 # expanded by that sh
start xl-web--incoming.log sh -c 'until grep -qs -- " -b---- " "$1"; do sleep 0.02; done
    echo "Domain 1 has shut down, reason code 3 0x3"
    rm "$1"' sh "$tmp/b/xl/domains/web"
rm "$tmp/b/xl/hold-built"
wait "$moving" || fail "$(cat "$tmp/migrate.out")"
wait_for 30 grep -q 'web: ended [0-9]* s after its arrival; .*/xl-web--incoming.log ends with: Domain 1 has shut down, reason code 3 0x3' \
    "$tmp"/receive-b-*.log
moved() { [ "$(volumes a) $(volumes b)" = ' spare EX' ]; }
wait_for 30 moved
wait_for 30 at b xen-domctl destroy web
at a xen-domctl create "$tmp/web.cfg"

echo 'a guest that does not shut down'
echo "$(id) --p--- $(cut -d' ' -f3 "$tmp/a/xl/domains/web")" >"$tmp/a/xl/domains/web"
: >"$tmp/a/xl/hold-shutdown"
fails 2 at a xen-domctl shutdown --wait 1 web
rm "$tmp/a/xl/hold-shutdown"
says "web: has not shut down after [0-9]* s: it is paused here; xen-domctl unpause web lets it run on"
at a xen-domctl destroy web

echo 'what the next boot needs is asked of the target first'
# A file and a bridge that only one of the hosts has.
ip -n "$(ns a)" link add xenbr7 type bridge
guest web "vif = [ 'bridge=xenbr7' ]; ramdisk = '/sys/class/net/xenbr7/address'" 'phy:/dev/vg/spare,xvda,w'
at a xen-domctl create "$tmp/web.cfg"
fails 1 at a xen-domctl migrate web 10.77.0.2
says 'web: its next boot on .* would fail without ramdisk /sys/class/net/xenbr7/address (scp -p'
says 'bridge xenbr7 (there: ip link add xenbr7 type bridge'
equal "nothing has changed" "$(volumes a) $(volumes b)" 'spare EX '
ip -n "$(ns b)" link add xenbr7 type bridge
at a xen-domctl migrate web 10.77.0.2
wait_for 30 moved
