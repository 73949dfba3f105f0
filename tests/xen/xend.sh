#!/bin/sh
# xend starts and stops the daemons that do its work today, by itself and under a supervisor.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
requires xen-keeper
ln -s "$BIN/xen-domctl" "$tmp/xend"
host() { at a env PATH="$top/tests/lib/mocks:$PATH" XL_LOGS="$tmp/log" XEN_KEEPER_RUN="$tmp/keeper" XEN_KEEPER_STATE="$tmp/lib" "$@"; }
xend() { host "$tmp/xend" "$@"; }
pids() { xend status | sed -n 's/.*runs, pid //p' | xargs; }
listens() { in_ns a ss -Hltn sport = :8002 | grep -q .; }
# This also ends the mock of xenstore-watch that a keeper has left.
cleanup "xend stop; : >'$tmp/a/xl/released'"

fails 3 xend status
equal 'status' "$(cat "$tmp/out")" 'xen-domctl receive: does not run
xen-keeper: does not run'
fails 2 xend reload
fails 2 host env CLUSTER_CONF="$tmp/none" "$tmp/xend" start
says "xen-domctl receive: has ended at once with exit status: 2; see $tmp/log/xend.log"
xend start
listens
first=$(pids)
xend start
equal 'after a second start' "$(pids)" "$first"
xend restart
xend status
for process in $first; do ! running "$process" || fail "$process is left after a restart"; done
xend stop
fails 3 xend status
! listens || fail 'domains can still arrive'

echo 'a daemon that is started again and again waits for xend start, which starts no second one'
# shellcheck disable=SC2016 # expanded by that sh
start init.log host sh -c 'until [ -e "$1/halt" ]; do xen-domctl receive & echo $! >"$1/respawned"; wait; done' sh "$tmp"
cleanup ": >'$tmp/halt'; end \"\$(cat '$tmp/respawned')\""
wait_for 30 grep -q 'waiting for xend start' "$tmp/init.log"
! listens || fail 'it has not waited'
for verb in start restart; do
    xend $verb
    wait_for 30 listens
    equal "after $verb" "$(xend status | head -n 1)" "xen-domctl receive: runs, pid $(cat "$tmp/respawned")"
done
