#!/bin/sh
# A keeper that starts goes on reporting the hangs that the keeper before it has found, until they are over.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"

value() { ctl 1 "{\"id\":1,\"op\":\"get\",\"key\":\"$1\"}" | jq -c '.ok.key.entry.value | fromjson'; }
# change KEY FILTER
change() { ctl 1 "$(value "$1" | jq -c --arg key "$1" "$2"' | {id: 1, op: "put", key: $key, value: tojson}')" >"$tmp/out"; }
report=xen/host/$net.1
is_locked() { ! flock --shared --nonblock "$1" true; }
# reports FILTER
reports() { value "$report" | jq -e "$1" >/dev/null; }

cluster_of 1
set -- deaf vg/spare loops vg/template paused xen/guest silent vg/blenke-web-00_mirror0 \
    starting vg/blenke-web-00_mirror1
while [ $# -gt 0 ]; do
    guest "$1" 64 "$2"
    on 1 xen-domctl create "$tmp/$1.cfg"
    on 1 xen-domctl enroll "$tmp/$1.cfg" >/dev/null 2>&1
    shift 2
done
on 1 xen-domctl enroll silent --probe "$net.1:$((port + 1))"
end "$(cat "$tmp/h1/keeper.pid")"
wait_for 10 reports '.missing | index("xen-keeper")'

# A keeper needs minutes to find these hangs, so the test writes its last report.
: >"$tmp/h1/xl/deaf"
change xen/domain/deaf ".asked = $(on 1 xen-domctl list --cluster --json | jq 'select(.name == "deaf").since')"
sed -i 's/-b----/--p---/' "$tmp/h1/xl/domains/paused"
# The command of a start has the domain's guard.
# shellcheck disable=SC2016 # expanded by that sh
start guard.log sh -c 'exec 9>>"$1"; flock 9; exec sleep 600' sh "$tmp/h1/run/starting.lock"
guard=$pid
wait_for 10 is_locked "$tmp/h1/run/starting.lock"
hung='{"deaf":"deaf","loops":"loops","paused":"paused","silent":"silent","starting":"starting"}'
change "$report" ".hung = $hung"

echo 'the first report of the next keeper has them all'
keeper 1
wait_for 10 reports '.time'
equal 'its hangs' "$(value "$report" | jq -c .hung)" "$hung"

echo 'a hang ends when the guest works again'
end "$guard"
start probe.log python3 -m http.server --bind "$net.1" --directory "$tmp/agents" $((port + 1))
sed -i 's/--p---/-b----/' "$tmp/h1/xl/domains/paused"
wait_for 10 reports '.hung | keys == ["deaf", "loops"]'
