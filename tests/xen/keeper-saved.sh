#!/bin/sh
# Keepers leave a saved domain alone, hand its lock over, and see to domains that xl does not watch any more.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
cluster_of 3
mkdir -p "$tmp/vg"
truncate -s 1M "$tmp/vg/data-spare"
row() { cut -d' ' -f"$2" "$tmp/h$(place "$1")/xl/domains/$1"; }
is_new() { [ "$(row "$1" 2)" = -b---- ] && [ "$(row "$1" 1)" != "$2" ]; }
# shuts_down NAME STATE: the guest does, and no process of xl sees it.
shuts_down() {
    host=$(place "$1")
    line="$(row "$1" 1) $2 $(row "$1" 3)"
    echo "$line" >"$tmp/h$host/xl/domains/$1"
    : >"$tmp/h$host/xl/released"
}
guest web 64 vg/spare
on 1 xen-domctl create "$tmp/web.cfg"
on 1 xen-domctl enroll "$tmp/web.cfg" >/dev/null

echo 'an enrolled domain is saved on one host and restored on another, and is kept running again'
on 1 xen-domctl save web "$tmp/web.xen"
equal 'kept' "$(kept web)" stopped
on 3 xen-domctl restore "$tmp/web.xen"
equal 'kept' "$(place web) $(kept web)" '3 up'

echo 'a save is killed: the keeper lets the domain run on'
: >"$tmp/h3/xl/hold-save"
# shellcheck disable=SC2016 # expanded by that sh
start killed on 3 sh -c 'echo $$ >"$1/saving"; exec xen-domctl save web "$1/web.xen"' sh "$tmp"
wait_for 30 test -e "$tmp/h3/xl/at-save"
kill -KILL "$(cat "$tmp/saving")"
rm "$tmp/h3/xl/hold-save"
flock "$tmp/h3/run/web.lock" true
: >"$tmp/h3/xl/released"
wait_for 30 is_new web 0
wait_for 30 test ! -e "$tmp/h3/run/web.work"

echo 'its host is fenced while it is saved: another domain of that host starts again, and this one is restored'
guest db 64 xen/guest
on 3 xen-domctl create "$tmp/db.cfg"
on 3 xen-domctl enroll "$tmp/db.cfg" --prefer "$net.1" --apart web >/dev/null
wait_for 30 on 3 xen-domctl save web "$tmp/web.xen"
power_cut 3
wait_for 60 runs db 1
nowhere web || fail 'a saved domain was started'
on 2 xen-domctl explain web | grep -q 'stopped: saved to'
on 2 xen-domctl restore "$tmp/web.xen"

echo 'a rename takes the lock, the enrolment and the log of xl along'
fails 1 on 2 xen-domctl rename web db
grep -q 'a domain db is on' "$tmp/err"
www=www$$
on 2 xen-domctl rename web $www
equal 'names' "$(place $www) $(kept $www) $(kept web)" '2 up '
nowhere web || fail 'the former name has a lock'
ctl 2 '{"id":1,"op":"get","key":"xen/domain/db"}' | jq -e ".ok.key.entry.value | fromjson.apart == [\"$www\"]" >/dev/null
start "h2/log/xl-$www--incoming.log" sleep 600
echo 'if it is killed, the next command finishes it'
: >"$tmp/h2/xl/hold-renaming"
# shellcheck disable=SC2016 # expanded by that sh
on 2 sh -c 'echo $$ >"$1/renaming"; exec xen-domctl rename "$2" "$2-b"' sh "$tmp" $www &
wait_for 30 test -e "$tmp/h2/xl/at-renaming"
kill -KILL "$(cat "$tmp/renaming")"
rm "$tmp/h2/xl/hold-renaming"
wait_for 30 runs $www-b 2
on 2 xen-domctl tend $www || :
wait_for 30 nowhere $www
[ -e "$tmp/h2/log/xl-$www-b.log" ] || fail "xl's log has the former name"
end "$pid"
echo 'the domain starts under its new name after a crash'
former=$(row $www-b 1)
ends $www-b 3
wait_for 30 is_new $www-b "$former"

echo 'a domain that is not enrolled reboots and powers off, and xl does not watch it'
on 1 xen-domctl unenroll db
former=$(row db 1)
shuts_down db ---sr-
wait_for 30 is_new db "$former"
shuts_down db ---s--
wait_for 30 runs db ''
