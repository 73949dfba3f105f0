#!/bin/sh
# start, stop and restart from any host, settings that are refused when they are typed, and the history of it all.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
requires script
says() { grep -qF -- "$1" "$tmp/err" || fail "not said: $1: $(cat "$tmp/err")"; }
wants() { on 1 xen-domctl "$1" --json --wait 80 web | jq -r '"\(.changed) \(.host)"'; }
requests() { grep -c '^shutdown -F' "$tmp/h2/xl/log"; }
is_asked() { [ "$(requests)" -gt "$1" ]; }
cluster_of 3
receive 2
guest web 256 vg/spare
on 3 xen-domctl create "$tmp/web.cfg"
fails 1 on 1 xen-domctl stop web
says 'is not enrolled'
on 1 cluster-stat | grep "web  *$net.3 .*not enrolled"
on 1 xen-domctl list --cluster | grep '^web .* 256  started$'
on 3 xen-domctl enroll --prefer "$net.2" --protect "$tmp/web.cfg"

echo 'each can be repeated, and a start obeys the rules'
equal stop "$(wants stop), $(wants stop), $(place web)" 'true null, false null, '
equal start "$(wants start), $(wants start), $(place web)" "true $net.2, false $net.2, 2"

echo 'a restart applies what a reboot leaves pending'
fails 0 on 1 xen-domctl set web memory=1g
says 'xen-domctl restart web'
fails 0 on 1 xen-domctl reboot web
says 'memory: runs with 256, enrolled with 1024'
equal restart "$(wants restart) $(cat "$tmp/h2/xl/size-web")" "true $net.2 1024"
on 1 xen-domctl list --cluster | grep '^web .* 1024  up$'

echo 'and outlives its command, the keeper, and a guest that misses the request'
: >"$tmp/h2/xl/deaf"
before=$(started) asked=$(requests)
fails 1 on 1 xen-domctl restart --wait 0 web
wait_for 10 is_asked "$asked"
for typed in web "$(cut -d ' ' -f 1 "$tmp/h2/xl/domains/web")"; do
    fails 1 on 2 xen-domctl migrate "$typed" "$net.3"
    says 'is asked to shut down'
done
end "$(cat "$tmp/h2/keeper.pid")"
rm "$tmp/h2/xl/deaf"
keeper 2
equal 'a start meanwhile' "$(wants start) $(started)" "false $net.2 $((before + 1))"

echo 'a start takes back a stop that the guest has ignored for five minutes'
: >"$tmp/h2/xl/deaf"
asked=$(requests)
fails 1 on 1 xen-domctl stop --wait 0 web
wait_for 10 is_asked "$asked"
on 1 cluster-stat | grep "xen-domctl stop, by .* on $net.1"
kill -STOP "$(cat "$tmp/h2/keeper.pid")"
on 1 cluster-stat keys --json "xen/host/$net.2" | jq -c '{id: 1, op: "put", key, value: (.value | fromjson | .hung.web = "deaf" | tojson)}' >"$tmp/put"
ctl 1 "$(cat "$tmp/put")" | jq -e .ok
fails 1 on 1 xen-domctl start --wait 0 web
says 'it will stay off'
kill -CONT "$(cat "$tmp/h2/keeper.pid")"
equal 'a start of the guest that never ended' "$(wants start) $(started)" "false $net.2 $((before + 1))"
rm "$tmp/h2/xl/deaf"

echo 'a guest that is slower than shutdown --again starts again all the same'
wait_for 20 runs web 2
before=$(started)
: >"$tmp/h2/xl/fail-shutdown"
fails 2 on 2 xen-domctl shutdown --again web
rm "$tmp/h2/xl/fail-shutdown"
has_restarted() { [ "$(started)" = $((before + 1)) ]; }
wait_for 20 has_restarted
wants start >/dev/null

echo 'slips'
file=$(on 1 xen-domctl show --file web)
fails 2 on 1 xen-domctl set web memory=4
says memory=4g
fails 1 on 1 script -qec 'xen-domctl set web memory=64' /dev/null
grep 'memory=64m or memory=64g' "$tmp/out"
fails 1 on 1 xen-domctl set web bios=uefi
says 'invalid value "uefi"'
fails 1 on 1 xen-domctl set web type=pvh vcpus=200
says 'at most 128'
fails 1 on 1 xen-domctl set web memory=1t
says 'web: not changed'
fails 1 on 1 xen-domctl remove --force web
says 'xen-domctl set web --reset protect'
equal 'the guest' "$(on 1 xen-domctl show --file web) $(cat "$tmp/h2/xl/size-web")" "$file 1024"
on 1 script -qec 'xen-domctl set web memory=64m' /dev/null
on 3 xen-domctl list --cluster | grep '^web .* 64  up$'

on 1 xen-domctl set web --best-effort memory=8g
# Its host's report changes with the enrolled size, but the answer must not.
has_report() { on 2 cluster-stat keys --json xen/host/ | jq -es "map(.value | fromjson) | $1"; }
for report in 'all(.strangers == null)' 'any(.short.web == 8128)'; do
    wait_for 60 has_report "$report"
    fails 1 on 1 xen-domctl restart web
    says 'is left running, because no host can start it'
done

echo 'the history outlives the guest, and has neither refusals nor repetitions'
for _ in 1 2; do on 3 env SUDO_USER=ada xen-domctl set web --reset protect vncpasswd=secret; done
on 1 xen-domctl remove --force web
on 1 xen-domctl history --json web >"$tmp/history.log"
equal commands "$(jq -r 'select(.user != "xen-keeper") | .what | split(" ")[1]' "$tmp/history.log" | xargs)" \
    'create enroll stop start set reboot restart restart stop start shutdown set set set destroy remove'
equal starts "$(grep -c "$net.2.*has started" "$tmp/history.log")" 4
case $(cat /proc/self/loginuid || :) in '' | 0 | 4294967295) user=ada ;; *) user=$(id -nu "$(cat /proc/self/loginuid)") ;; esac
on 1 xen-domctl history | grep "$net.3  *$user  *xen-domctl set web --reset protect vncpassw...\$"
fails 1 on 1 xen-domctl history nobody

echo 'it has a bound, and hosts that write at once lose nothing'
for page in $(seq 2 50); do
    ctl 1 "$(printf '{"id":1,"op":"put","key":"history/%010d","value":"%4090s"}' "$page" full)" >/dev/null
done
writers=''
for n in 1 2 3 4 5 6; do
    guest "g$n" 32 none && sed -i /^disk/d "$tmp/g$n.cfg"
    on $((n % 3 + 1)) xen-domctl create "$tmp/g$n.cfg" &
    writers="$writers $!"
done
for writer in $writers; do wait "$writer"; done
has_all() { [ "$(on 1 xen-domctl history --json | jq -r .domain | sort | xargs)" = 'g1 g2 g3 g4 g5 g6' ]; }
wait_for 5 has_all
equal pages "$(on 1 cluster-stat keys --json history/ | wc -l)" 48
