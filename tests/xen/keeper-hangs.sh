#!/bin/sh
# A guest that hangs is down: xen-keeper counts the outage, and restarts the guest or says what to type. The hangs
# overlap, because each one has to last for a while.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"

row() { echo "$tmp/h$(place "$1")/xl/domains/$1"; }
id_of() { cut -d' ' -f1 "$(row "$1")"; }
# restarted NAME HOST FORMER-ID
restarted() { runs "$1" "$2" && grep -q -- -b---- "$(row "$1")" && [ "$(id_of "$1")" != "$3" ]; }
ledger() { ctl 2 "{\"id\":1,\"op\":\"get\",\"key\":\"xen/outages/$1\"}" | jq -e ".ok.key.entry.value | fromjson | $2"; }
# was_down NAME: it runs again after at least ten seconds of outages, of which none counts as planned.
was_down() { ledger "$1" '.open == null and ([.outages[].seconds] | add >= 10) and all(.outages[]; .why != "planned")'; }
is_told() { on 2 cluster-stat --check --json | jq -r '.findings[] | select(.level == "critical") | "\(.what): \(.command)"' | grep -- "$1"; }
# kill_move NAME HOST PHASE: kills the domain's migration to host 2 while the xl of HOST is at that phase.
kill_move() {
    : >"$tmp/h$2/xl/hold-$3"
    start "move-$3.log" on 1 xen-domctl migrate "$1" "$net.2"
    wait_for 20 test -e "$tmp/h$2/xl/at-$3"
    kill -KILL "$(jq .pid "$tmp/h1/run/$1.moving")"
    rm "$tmp/h$2/xl/hold-$3"
}
between_looks=0.3

cluster_of 3
receive 2
start probe.log python3 -m http.server --bind "$net.3" --directory "$tmp/agents" $((port + 1))
server=$pid
set -- zombie 2 vg/spare saved 2 vg/template moved 1 xen/guest silent 1 vg/blenke-web-00_mirror0 unseen 3 vg/blenke-web-00_mirror1
while [ $# -gt 0 ]; do
    guest "$1" 64 "$3"
    on "$2" xen-domctl create "$tmp/$1.cfg"
    on "$2" xen-domctl enroll "$tmp/$1.cfg" --prefer "$net.$2" >/dev/null 2>&1
    shift 3
done
fails 1 on 1 xen-domctl enroll silent --probe-restart 10
fails 2 on 1 xen-domctl enroll silent --probe-restart 9 --probe "$net.3:1"
on 1 xen-domctl enroll silent --probe-restart 10 --probe "$net.3:$((port + 1))"
for name in zombie saved moved silent unseen; do wait_for 20 counted $name "$(place $name)"; done
zombie=$(id_of zombie) saved=$(id_of saved) moved=$(id_of moved) silent=$(id_of silent) unseen=$(id_of unseen)

echo 'a keeper that was held up since its failed probe destroys no guest that answers again'
fails 1 on 1 xen-domctl end-hung silent "$silent" --silent
grep -q 'silent: is not restarted: it answers its probe again' "$tmp/err"

echo 'a guest crashes and cannot finish dying, one is saved with xl, one is paused, and a xenstored dies'
: >"$tmp/vg/open-spare"
sed 's/-b----/--pscd/' "$(row zombie)" >"$tmp/h2/xl/domains/(null)"
touch "$tmp/h2/xl/hold-save" "$tmp/h2/xl/fail-save" "$tmp/h2/xl/fail-resume"
start save.log on 2 xl save -p "$saved" "$tmp/image"
cleanup "rm -f '$tmp'/h?/xl/hold-*"
wait_for 20 test -e "$tmp/h2/xl/at-save"
ends zombie 3
on 1 xen-domctl pause silent
end "$server"
touch "$tmp/h3/xl/fail-list" "$tmp/h3/xl/released"

echo "a migration is killed, and xl's \"go\" does not reach the destination: the guest restarts on the source"
kill_move moved 1 rename
wait_for 20 test -e "$tmp/h1/xl/domains/moved--migratedaway"
wait_for 30 restarted moved 1 "$moved"
equal 'other copies' "$(place moved--migratedaway)$(place moved--incoming)" ''

echo 'the dead xenstored is told and counted, and its guest stays where it is'
wait_for 20 is_told "xl does not answer on $net.3.*ssh $net.3 pgrep -a xenstored"
wait_for 20 ledger unseen '.open.why == "unknown"'
equal 'state of unseen' "$(kept unseen)" hangs
rm "$tmp/h3/xl/fail-list"
wait_for 20 was_down unseen
equal 'id of unseen' "$(id_of unseen)" "$unseen"
wait_for 20 was_down moved

echo 'the saved and the paused guest are restarted only when the save has failed and the pause has ended'
fails 1 on 2 xen-domctl end-hung saved "$saved"
fails 1 on 1 xen-domctl end-hung silent "$silent" --silent
fails 1 on 3 xen-domctl end-hung unseen "$unseen"
equal 'their ids' "$(id_of saved) $(id_of silent)" "$saved $silent"
# xl's log cannot tell the keeper's destroy from a person's.
echo 'Domain 1 has been destroyed.' | tee "$tmp/h1/log/xl-silent.log" >"$tmp/h2/log/xl-saved.log"
rm "$tmp/h2/xl/hold-save"
on 1 xen-domctl unpause silent

echo 'a migration is killed after the destination has taken over: the source clears up'
kill_move moved 2 go
has_moved() { runs moved 2 && [ "$(place moved--migratedaway)$(cat "$tmp"/vg/guest.*)" = '2 EX' ]; }
wait_for 30 has_moved
wait_for 30 restarted saved 2 "$saved"
wait_for 30 restarted silent 1 "$silent"

echo 'a zombie is told while it keeps a volume open, and is ignored afterwards'
wait_for 30 is_told "zombie hangs on $net.2: .* its disks stay open.*ssh $net.2 xl list"
ledger zombie '.open.why == "crash"'
equal 'place of zombie' "$(place zombie)" ''
rm "$tmp/vg/open-spare"
runs_again() { runs zombie 1 || runs zombie 3 || restarted zombie 2 "$zombie"; }
wait_for 30 runs_again
wait_for 20 was_down saved
