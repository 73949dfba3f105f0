#!/bin/sh
# The webhook gives each chat service a text that it shows, however large the alert is, and takes only a yes for a delivery.
# The services are mocks in a namespace without a network. lab/alerts has a real ntfy.
. "$(dirname -- "$0")/../lib/base.sh"
requires curl jq python3
netns alone
in_ns alone ip link set lo up
start services.log ip netns exec "$(ns alone)" python3 "$top/tests/lib/python/chat_services.py" 8099 "$tmp/shown"
wait_for 10 grep ready "$tmp/services.log"

# event COUNT: an alert with so many findings.
event() {
    jq -nc --argjson count "$1" '[range($count) | {level: "critical", cause: "down g\(.)", what: "größer\(.) <!channel> ``` is down"}] as $findings
        | {cluster: "xen", level: "critical", summary: "node2 is lost", $findings,
            report: (["node2 is lost", "  # cluster-stat log", $findings[].what] | join("\n"))}'
}
# posts URL
posts() {
    awk -v to="$1" '/^to=/ { $0 = "to=\047" to "\047" } 1' "$top/scripts/dist/examples/webhook" >"$tmp/webhook"
    : >"$tmp/shown"
    in_ns alone env -u no_proxy -u NO_PROXY http_proxy=http://127.0.0.1:8099 sh "$tmp/webhook" <"$tmp/event"
}
services='hooks.slack.com/services/T0/B0/x chat.mattermost.test/hooks/abcdefghijklmnopqrstuvwxy0 discord.com/api/webhooks/1/x
    discord.com/api/v10/webhooks/1/x?thread_id=2 prod-1.westus.logic.azure.com:443/workflows/1/triggers/manual/paths/invoke?sig=x
    a.b.environment.api.powerplatform.com:443/powerautomate/automations/direct/workflows/1/triggers/manual/paths/invoke?sig=x
    my.gotify.test/message?token=x ntfy.sh/topic ntfy.sh/topic?priority=high'
set -f
for count in 1 600; do
    event $count >"$tmp/event"
    for url in $services; do
        posts "http://$url" || fail "$url: $(tail -n 3 "$tmp/services.log")"
        equal "what $url shows" "$(grep -v '^```$' "$tmp/shown" | head -n 3 | cut -d ' ' -f -4 | sed '3s/ [^ ]* is$//' | xargs)" \
            'xen critical: node2 is # cluster-stat größer0 <!channel>'
        [ "$(head -n 1 "$tmp/shown")" != '```' ] || equal 'fences' "$(grep -c '```' "$tmp/shown")" 2
    done
done

echo 'any other URL gets the event of 0.5.0, and fewer findings only if it refuses that'
posts 'http://other.test/hooks/x?m={{.text}}'
equal 'the event' "$(cat "$tmp/shown")" "$(jq -c 'del(.report) | .text = "xen critical: node2 is lost"' "$tmp/event")"
posts http://small.test/alerts
jq -e '.level == "critical" and (.findings | length > 20)' "$tmp/shown"

echo 'an event of 0.5.0 has no report'
event 1 | jq -c 'del(.report)' >"$tmp/event"
posts http://ntfy.sh/topic
equal 'the text' "$(cat "$tmp/shown")" 'xen critical: node2 is lost'

echo 'neither a redirect nor a login page is a delivery'
fails 1 posts http://other.test/moved
grep 'redirects (HTTP 301)' "$tmp/err"
fails 1 posts http://hooks.slack.com/services/login
grep 'is not that of slack' "$tmp/err"

echo 'an event that is cut short is not sent'
for length in 0 20; do
    event 1 | head -c $length >"$tmp/event"
    ! posts http://other.test/hooks/x || fail "$length bytes count as delivered"
    [ ! -s "$tmp/shown" ] || fail "$(cat "$tmp/shown")"
done
