#!/bin/sh
# A migration's command ends within 0.4 s of its stream.
# Alone: it measures times.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/moving.sh"
head -c 1M /dev/urandom >"$(memory a)"
for _ in 1 2 3 4 5; do
    begin
    ends_with 0
    echo $(($(date +%s%3N) - $(date -r "$(memory "$there")" +%s%3N))) | tee -a "$tmp/ms"
    there=$here here=$(other "$here")
    rm "$(memory "$there")"
    runs_on "$here"
done
median=$(sort -n "$tmp/ms" | sed -n 3p)
[ "$median" -lt 400 ] || fail "the command ends $median ms after the stream"
