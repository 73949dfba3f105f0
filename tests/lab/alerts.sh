#!/bin/sh
# Alerts reach Debian's real ntfy, from a host with the webhook of 0.5.0 that types the command which cluster-stat names.
# shellcheck disable=SC2016 # commands for the host
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/containers.sh"
. "$top/tests/lib/fresh-hosts.sh"
[ -x "$cache/ntfy" ] || skip 'needs scripts/install-deps --all'
cp "$cache/ntfy" "$tmp/shared/"
a_disk 1
a_fresh_host node1
says 0 Done 'create --write --transport aoe --network eth1 node1:/dev/sd1'
topic=http://127.0.0.1:8099/xen
on node1 'systemd-run -q -u ntfy /mnt/ntfy serve --listen-http 127.0.0.1:8099 --visitor-request-limit-burst 100000'
wait_for 10 on node1 'curl -sf http://127.0.0.1:8099/v1/health'
messages() { on node1 "curl -s '$topic/json?poll=1'" | jq -r .message; }
has_message() { messages | grep -- "$1"; }
advice() { on node1 'cluster-stat --check --json' | jq -er --arg cause "$1" '.findings[] | select(.cause == $cause) | .command'; }

echo "the manual's line for a dead man's switch works with one host"
job=$(example --print cluster-setup.8 dead-man | cut -d ' ' -f 7- | sed "s|https://[^ ]*|$topic/trigger|")
# This host has no mailer.
on node1 'rm -f /etc/cluster/notify.d/mail'
wait_for 20 on node1 "$job"
has_message '^triggered'

git -C "$top" show d07b36e9:scripts/dist/examples/webhook | sed "s|^to=.*|to='$topic'|" >"$tmp/shared/webhook"
on node1 'install -D -m 700 /mnt/webhook /etc/cluster/notify.d/webhook'
on node1 'systemctl stop xen-keeper; cluster-stat --notify'
has_message '^{"time"'
on node1 'systemctl start xen-keeper'
wait_for 20 has_message '^{"time".*"level":"ok"'
on node1 "$(advice old-webhook)"
has_message '^xen ok: a test of the alerts from node1 '
[ "$(messages | tail -n 1 | wc -c)" -ge 1790 ] || fail 'the test is smaller than an alert can be'
! advice old-webhook || fail 'the new webhook counts as an old one'

on node1 'systemctl stop xen-keeper; cluster-stat --notify'
has_message '^xen warning: [a-z]'
has_message '^(seen from node1)$'
has_message '^      # on node1: xend start'

echo "a fault silences the dead man's line"
on node1 "$job" || :
equal 'signs of life' "$(messages | grep -c '^triggered')" 1

echo 'a server that is gone'
on node1 'systemctl stop ntfy; systemctl start xen-keeper'
wait_for 20 advice 'undelivered webhook'
