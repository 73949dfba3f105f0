# One link of the domain's host fails, and then its power. The alerts tell of a dead host and a failover, not of a cable.
# Needs the witness, because the survivor of a pair has no majority for a while.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
on "$other" 'mkdir -p /etc/cluster/notify.d && cd /etc/cluster/notify.d && cat >keep && chmod +x keep' <<'END'
#!/bin/sh
cat >>/run/alerts
END
"$LAB" cut "$here" eth0
await "$other" 20 "cluster-stat | grep '$here: nothing is heard over link'"
loses_power_and_is_fenced "$here"
comes_back "$other"
await "$other" 30 "grep -q 'web has booted on' /run/alerts"
on "$other" 'cat /run/alerts; rm -r /run/alerts /etc/cluster/notify.d' >"$tmp/alerts"
jq -r '"--- \(.level): \(.summary)", .report' "$tmp/alerts"
# Until the second link has timed out, an alert about the first one is true.
jq -r --arg away "away $here" 'select(any(.findings[]; .cause == $away)) | .report' "$tmp/alerts" >"$tmp/reports"
! grep -e 'over link' -e --ack "$tmp/reports" || fail 'an alert blames a link, or asks for an acknowledgement'
tail -n 1 "$tmp/alerts" | jq -r .report >"$tmp/views.alert"
on "$other" cluster-stat >"$tmp/views.overview"
on "$other" 'cluster-stat --check || :' >"$tmp/views.check"
on "$other" 'cluster-stat --html -' >"$tmp/views.page"
for view in "$tmp"/views.*; do
    grep -q "$here has died" "$view" || fail "$view does not tell of the death: $(cat "$view")"
    grep -q "web has booted on $other after the loss of $here" "$view" || fail "$view lacks the failover: $(cat "$view")"
    ! grep 'over link' "$view" || fail "$view blames a link"
done
"$LAB" join "$here" eth0
boots "$here"
