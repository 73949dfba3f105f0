#!/bin/sh
# Trouble reaches a person: cluster-stat --check, the programs of notify.d with the two examples, and the Prometheus rules.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
PATH=$tmp/bin:${XDG_CACHE_HOME:-$HOME/.cache}/fivenines/prometheus:$PATH
requires promtool
examples=$top/scripts/dist/examples

# mail and curl only write down what they get.
mkdir "$tmp/bin" "$tmp/notify.d"
program() { printf '#!/bin/sh\n%s\n' "$2" >"$tmp/$1" && chmod +x "$tmp/$1"; }
# As with Exim, a child delivers the mail when its sender has ended.
program bin/mail "text=\$(cat); { tail -s 0.05 --pid \$PPID -f /dev/null; printf 'subject %s to %s\\n%s\\n' \"\$2\" \"\$3\" \"\$text\"; } >>'$tmp/mails' &"
# A secret on curl's command line makes it fail.
program bin/curl "! echo \"\$*\" | grep SECRET && [ ! -e '$tmp/offline' ] && cat >>'$tmp/events' && printf 200"
program notify.d/old.dpkg-old "touch '$tmp/leftover'"
cp "$examples/mail" "$examples/webhook" "$tmp/notify.d/"
: >"$tmp/events"
events() { jq -r '"\(.scope) \(.before)>\(.level) \([.findings[].cause] | unique | join(","))"' "$tmp/events"; }
has_event() { events | tail -n 1 | grep -x -- "$1"; }
checks() {
    fails "$1" on 1 cluster-stat --check
    grep -q -- "^CLUSTER $2" "$tmp/out" || fail "$(cat "$tmp/out")"
    equal 'lines' "$(wc -l <"$tmp/out")" 1
}
told() { ctl 1 '{"id":1,"op":"get","key":"xen/told"}' | jq -c '.ok.key.entry.value | fromjson'; }

cluster_of 3
guest web 64 vg/spare
on 3 xen-domctl create "$tmp/web.cfg"
on 3 xen-domctl enroll "$tmp/web.cfg"
wait_for 10 on 1 cluster-stat --check
checks 0 'OK - 3 of 3 votes, 1 of 1 domains up |'

fails 3 cluster-stat --check --wrong

echo 'SMART calls a disk failing'
# shellcheck disable=SC2016 # expanded by that program
program bin/smartctl 'case "$*" in
    --scan) printf "/dev/sda -d scsi # SCSI device\n/dev/nvme0 -d nvme # NVMe device\n" ;;
    *" /dev/sda") exit 8 ;;
    *) exit 4 ;;
esac'
again_keeps() { end "$(cat "$tmp/h2/keeper.pid")" && keeper 2; }
again_keeps
wait_for 20 has_event "cluster ok>warning disk-failing $net.2"
checks 1 "WARNING - SMART says that /dev/sda of $net.2 is failing |"
# While the file 'slow' is there, the programs of a new keeper have no answer yet.
slowly="while [ -e '$tmp/slow' ]; do sleep 0.1; done"
# outlasts COMMAND...: a new keeper's first report does not clear what that command finds.
outlasts() {
    : >"$tmp/slow"
    for name in smartctl node-setup; do [ ! -e "$tmp/bin/$name" ] || sed -i "1a $slowly" "$tmp/bin/$name"; done
    again_keeps
    wait_for 10 has_keeper
    "$@" || fail "after a restart of the keeper: $(on 1 cluster-stat --check)"
    rm "$tmp/slow"
}
has_keeper() { ctl 1 "{\"id\":1,\"op\":\"get\",\"key\":\"xen/host/$net.2\"}" | jq -e '.ok.key.entry.value | fromjson.time'; }
outlasts checks 1 "WARNING - SMART says that /dev/sda of $net.2 is failing |"
echo 'and worn, while a trial of node-setup fails'
# shellcheck disable=SC2016 # expanded by that program
program bin/smartctl 'case "$*" in
    --scan) echo "/dev/nvme0 -d nvme # NVMe device" ;;
    *--json*) jq -n ".nvme_smart_health_information_log.percentage_used = 97" ;;
esac'
program finds 'jq -cn "{cause: \"mtu\", what: \"large packets are lost\", command: \"ip link\"}"'
# trial COMMAND: what node-setup does on host 2. The other keepers run it too.
trial() { program bin/node-setup "cd '$tmp'; [ \$VG_HOST != 2 ] || { $1; }"; }
trial ./finds
again_keeps
warns_of_both() {
    on 2 cluster-stat --check --json | jq -r '.findings[].what' >"$tmp/findings"
    grep "on $net.2, SMART says that /dev/nvme0 -d nvme has used 97 %" "$tmp/findings" && grep "on $net.2, large packets are lost" "$tmp/findings"
}
wait_for 20 warns_of_both
outlasts warns_of_both
echo 'a disk that sleeps keeps its warning, and so does a fault that one trial misses'
# shellcheck disable=SC2016 # expanded by that program
program bin/smartctl 'case "$*" in --scan) echo "/dev/nvme0 -d nvme # NVMe device" ;; *) exit 2 ;; esac'
# Of runs five seconds apart, only the second finds it. The fourth stays while 'slow' is there.
trial "mkdir run1 || { mkdir run2 && ./finds; } || mkdir run3 || { mkdir run4; $slowly; }"
: >"$tmp/slow"
again_keeps
wait_for 20 test -e "$tmp/run4"
warns_of_both || fail "a warning has gone: $(cat "$tmp/findings")"
rm "$tmp/slow"
# still_warns TRIAL: two runs of that have ended, and the third stays until the warnings are checked.
still_warns() {
    end "$(cat "$tmp/h2/keeper.pid")"
    rmdir "$tmp"/run?
    trial "mkdir run1 || mkdir run2 || { mkdir run3; $slowly; }; $1"
    : >"$tmp/slow"
    keeper 2
    wait_for 20 test -e "$tmp/run3"
    warns_of_both || fail "a warning has gone: $(cat "$tmp/findings")"
    rm "$tmp/slow"
}
echo 'so does a disk that fails the commands of SMART, and a fault whose trials break off'
# shellcheck disable=SC2016 # expanded by that program
program bin/smartctl 'case "$*" in --scan) echo "/dev/nvme0 -d nvme # NVMe device" ;; *) echo {}; exit 4 ;; esac'
still_warns 'exit 2'
echo 'and a fault on the way to a host that is away'
power_cut 1
wait_for 20 has_event "cluster .*away $net.1.*"
still_warns 'exit 0'
power_on 1
equal 'alerts that said OK meanwhile' "$(events | grep '>ok' || :)" ''
echo 'another disk of the same name does not inherit the warning'
rm "$tmp/bin/node-setup"
# shellcheck disable=SC2016 # expanded by that program
program bin/smartctl 'case "$*" in
    --scan) echo "/dev/nvme0 -d nvme # NVMe device" ;;
    *) echo "{\"model_name\": \"new\", \"serial_number\": \"2\"}"; exit 4 ;;
esac'
again_keeps
wait_for 20 has_event 'cluster warning>ok '

echo 'a failover hides the dead host, and one host tells of it'
wait_for 20 counted web 3
# Host 3 goes down while its cluster-stat waits to see whether a change lasts.
end "$(cat "$tmp/h3/keeper.pid")"
told | jq -c '.mark = 1' >"$tmp/3.told"
keeper 3
notifies() { notifier=$(pgrep -P "$(cat "$tmp/h3/keeper.pid")" -x cluster-stat); }
has_ended() { ! running "$notifier"; }
wait_for 20 notifies
power_cut 3
wait_for 20 has_ended
rm "$tmp/3.told"
equal 'events from the host that went down' "$(events | grep no-daemon || :)" ''
wait_for 20 has_event "cluster .*>warning away $net.3.*"
checks 1 "WARNING - .*$net.3"
on 1 cluster-stat >/dev/null
wait_for 5 grep "^subject .* warning: .*$net.3.* to root\$" "$tmp/mails"
grep "^$net.3 has died" "$tmp/mails"
wait_for 20 grep "^    - web has booted on $net.$(place web) after the loss of $net.3" "$tmp/mails"
grep "^    - if $net.. fails, " "$tmp/mails"
on 1 script -qec cluster-stat /dev/null | grep '^healthy  no: 1 thing to look at'
on 1 cluster-stat --notify
on 2 cluster-stat --notify
equal 'events about it' "$(events | grep -c ">warning away $net.3")" 1
echo 'and again a day later'
ctl 1 "$(told | jq -c '{ id: 1, op: "put", key: "xen/told", value: (.first -= 86400 | tojson) }')" >"$tmp/out"
is_repeated() { [ "$(events | grep -c ">warning away $net.3")" = 2 ] && [ "$(told | jq .pending)" = null ]; }
wait_for 20 is_repeated
[ ! -e "$tmp/leftover" ] || fail 'a leftover of dpkg was run'

echo 'a program that fails is run again, and only that one'
: >"$tmp/offline"
power_on 3
is_pending() { [ "$(told | jq -c '[.level, .pending]')" = '["ok",["webhook"]]' ]; }
wait_for 20 is_pending
is_undelivered() { on 2 cluster-stat --check | grep 'an alert has not been delivered, because .*/webhook fails'; }
wait_for 10 is_undelivered
on 2 cluster-stat --metrics - | grep -x 'fivenines_alerts_undelivered 1'
mails=$(cat "$tmp/mails")
rm "$tmp/offline"
ctl 1 "$(told | jq -c '{ id: 1, op: "put", key: "xen/told", value: (.time -= 300 | tojson) }')" >"$tmp/out"
wait_for 20 has_event 'cluster warning>ok '
equal 'the mails' "$(cat "$tmp/mails")" "$mails"
wait_for 10 on 2 cluster-stat --check

echo 'a failover is told although its host is back before anybody looks'
lost=$(place web)
wait_for 20 counted web "$lost"
mv "$tmp/notify.d" "$tmp/notify.off"
power_cut "$lost"
power_on "$lost"
wait_for 20 on 3 cluster-stat --check
mv "$tmp/notify.off" "$tmp/notify.d"
on 3 cluster-stat --notify
wait_for 20 has_event 'cluster ok>ok '
tail -n 1 "$tmp/events" | jq -r .summary | grep "web has booted on $net.$(place web) after"

echo 'the rules know only metrics that there are'
on 1 cluster-stat --metrics - >"$tmp/metrics"
grep -o 'fivenines_[a-z_]*' "$examples/prometheus-rules.yml" | while read -r name; do
    grep -q "^# TYPE $name " "$tmp/metrics" || fail "no metric $name"
done
promtool test rules "$top/tests/xen/alerts.yml"

echo 'a host without a majority tells that itself'
power_cut 2
power_cut 3
wait_for 20 has_event 'host .*>critical .*no-quorum.*'
checks 2 'CRITICAL - not quorate'
fails 2 cluster-stat --check --json --socket "$tmp/none.sock"
equal 'without a daemon' "$(jq -r '.findings[].cause' "$tmp/out")" no-daemon
