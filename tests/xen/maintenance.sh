#!/bin/sh
# A host that may be switched off takes no domain, whoever types what, and everybody can see that.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
cluster_of 2
for number in 1 2; do receive "$number"; done
guest web 64 vg/spare
guest db 64 xen/guest
guest new 64 vg/template
mkdir -p "$tmp/vg"
truncate -s 1M "$tmp/vg/data-guest"
on 2 xen-domctl create "$tmp/web.cfg"
on 2 xen-domctl create "$tmp/db.cfg"
on 2 xen-domctl save db "$tmp/db.xen"
state() { on 1 xen-domctl maintenance "$net.1" --json | jq -c "$1"; }
is() { [ "$(state "$1")" = "$2" ]; }
says() { grep -qF -- "$1" "$tmp/err" || fail "not said: $1: $(cat "$tmp/err")"; }

echo 'create, restore and migrate are refused'
on 2 xen-domctl maintenance "$net.1" on
equal 'the answer' "$(state .)" \
    "{\"node\":\"$net.1\",\"on\":true,\"lasting\":true,\"empty\":true,\"domains\":[],\"needed\":[],\"migrations\":[]}"
for command in "1 xen-domctl create $tmp/new.cfg" "1 xen-domctl restore $tmp/db.xen" "2 xen-domctl migrate web $net.1"; do
    # shellcheck disable=SC2086 # a host and a command
    fails 1 on $command
    says "$net.1 is in maintenance"
    is .empty true || fail "after $command: $(state .)"
done

echo 'no watchdog is armed, so rolling-upgrade may reboot it'
fails 0 on 2 xen-domctl maintenance "$net.1" --may-reboot

echo 'cluster-stat shows it'
for view in '' --json; do on 2 cluster-stat $view | grep -qF "$net.1 is in maintenance" || fail "not in cluster-stat $view"; done
on 2 cluster-stat --metrics - | grep -qxF "fivenines_node_maintenance{node=\"$net.1\"} 1" || fail 'not in the metrics'

echo 'a record that cannot be read may be about its disks'
ctl 1 '{"id":1,"op":"put","key":"xen/copies/web","value":"{\"copies\":7}"}' >"$tmp/out"
equal 'empty' "$(state '[.empty, .needed[].passing]')" '[false,false]'
fails 2 on 1 xen-domctl copies --json
fails 2 on 1 xen-domctl copies web --json
fails 0 on 1 xen-domctl copies we --json
ctl 1 '{"id":1,"op":"delete","key":"xen/copies/web"}' >"$tmp/out"
on 2 xen-domctl maintenance "$net.1" off

echo 'the host itself refuses a migration that has not offered it the lock when the maintenance begins'
# The source runs vg-tool between its own question and its offer.
printf '#!/bin/sh\nxen-domctl maintenance %s on && exec %s "$@"\n' "$net.1" "$tools/vg-tool" >"$tmp/vg-tool"
chmod +x "$tmp/vg-tool"
fails 2 on 2 env VG_TOOL="$tmp/vg-tool" xen-domctl migrate web "$net.1"
says "$net.1 is in maintenance"
on 2 xen-domctl maintenance "$net.1" off

echo 'a domain on its way there keeps the host from being empty, until its migration is killed'
: >"$tmp/h2/xl/hold-stream"
start migrate.log on 2 sh -c "echo \$\$ >'$tmp/migrate.pid'; exec xen-domctl migrate web $net.1"
wait_for 20 test -e "$tmp/h2/xl/at-stream"
on 2 xen-domctl maintenance "$net.1" on
equal 'what is in the way' "$(state '[.empty, (.domains[] | .name, .state)]')" '[false,"web","arrives"]'
kill -KILL "$(cat "$tmp/migrate.pid")"
rm "$tmp/h2/xl/hold-stream"
wait_for 70 is .empty true
on 2 xen-domctl maintenance "$net.1" off

echo 'a domain whose turn has not come is told from one that moves'
on 1 xen-domctl create "$tmp/new.cfg"
on 1 xen-domctl restore "$tmp/db.xen"
: >"$tmp/h1/xl/hold-stream"
on 2 xen-domctl maintenance "$net.1" on
wait_for 30 is '[.domains[].state, (.migrations[] | .domain, .bytes > 0)]' '["moves","queued","db",true]'
rm "$tmp/h1/xl/hold-stream"
wait_for 30 is '[.empty, .migrations]' '[true,[]]'

echo 'a domain that is renamed meanwhile returns too'
wait_for 30 flock -n "$tmp/h2/run/new.lock" true
on 2 xen-domctl rename new newer
on 2 xen-domctl maintenance "$net.1" off
wait_for 60 runs newer 1
