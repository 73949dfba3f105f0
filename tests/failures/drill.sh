# fire-drill passes: its own guest moves to the other host, and comes back with all its records when that is fenced.
# Needs the power switch.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
begins_drill
wait_for 200 drill_says "waiting for $other"
boots "$other"
wait_for 60 all_joined
wait "$drilling" || fail "$(cat "$tmp/drill.log")"
cat "$tmp/drill.log"
equal 'steps that have passed' "$(grep -c '^[a-z-]* *passed' "$tmp/drill.log")" 7
ends_drill
