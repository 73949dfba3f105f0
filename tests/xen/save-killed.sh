#!/bin/sh
# save and restore are killed at each program that they start. After the next command the domain either runs and has no
# file that fits, or is saved and can be restored.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/xen-verbs.sh"
cd "$tmp"
at a xen-domctl create web.cfg
cp a/xl/memory-web memory
# outcome: lets any command clear up, and prints `runs' or `saved'.
outcome() {
    at a xen-domctl vcpu-set web 1 2>cleared || grep -q 'is saved' cleared || fail "$(cat cleared)"
    if [ -n "$(state a)" ]; then web_runs a && echo runs; else web_is_saved && echo saved; fi
}

step=1
while killed_at $step save web web.xen; do
    outcome >>saves
    if [ -n "$(state a)" ]; then [ ! -e web.xen ] || fail "step $step leaves a file"; else at a xen-domctl restore web.xen 2>/dev/null; fi
    rm -f web.xen
    step=$((step + 1))
done
equal "after $step killed saves" "$(uniq saves | xargs)" 'runs saved'

step=1
while killed_at $step restore web.xen; do
    outcome >>restores
    [ -z "$(state a)" ] || at a xen-domctl save web web.xen 2>/dev/null
    step=$((step + 1))
done
equal "after $step killed restores" "$(uniq restores | xargs)" 'saved runs'
web_runs a
cmp memory a/xl/memory-web

echo 'somebody unpauses a half restored domain with xl: it runs on, and its file does not fit any more'
at a xen-domctl save web web.xen
killed_at "$(grep -c saved restores)" restore web.xen
at a "$top/tests/lib/mocks/xl" unpause "$(cut -d' ' -f1 a/xl/domains/web)"
equal 'the domain' "$(outcome)" runs
fails 1 at a xen-domctl restore web.xen
says 'saved state may not match'

echo 'the cluster does not answer after xl has saved the domain: it waits, and runs on later'
: >a/xl/hold-save
start saving at a xen-domctl save web web.xen
saving=$pid
wait_for 30 test -e a/xl/at-save
kill -KILL "$(cat a/join.pid)"
rm a/xl/hold-save
fails 2 wait "$saving"
grep -q 'a save is unfinished' saving || fail "$(cat saving)"
equal 'meanwhile' "$(state a)" --p---
start_join a
wait_for 30 at a xen-domctl tend web
web_runs a
