#!/bin/sh
# cluster-stat --check knows what a failover would miss, and the commands that take a host or a vote away ask first.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
export VG_KEEPER_LOCK="$tmp/vg-keeper.lock"

# A plain file serves as the watchdog, and resets nobody.
: >"$tmp/watchdog"
fence_conf 3 "keyfile=\"$tmp/key\""
sed -i "s|<clusternodes>|<watchdog device=\"$tmp/watchdog\" timeout=\"60\" quorum_grace=\"600\"/>&|
    s/<fence_daemon /&boot_delay=\"600\" /" "$tmp/cluster.conf"
for number in 1 2 3; do
    mkdir -p "$tmp/h$number/xl/domains" "$tmp/h$number/log"
    power "$number"
done
quorate 1 2 3
# Host 3 only votes.
for number in 1 2; do keeper "$number" && wait_for 20 reported "$number"; done
guest web 64 vg/spare
on 1 xen-domctl create "$tmp/web.cfg"
on 1 xen-domctl enroll "$tmp/web.cfg"

causes() { { on "$1" cluster-stat --check --json || :; } | tee "$tmp/check" | jq -r '[.findings[].cause] | sort | join(",")'; }
# finds HOST CAUSES
finds() { [ "$(causes "$1")" = "$2" ] || { cat "$tmp/check" && false; }; }
has() { grep -qF -- "$2" "$tmp/$1" || fail "not said: $2: $(cat "$tmp/$1")"; }
ends_keeper() { kill "-$1" "$(cat "$tmp/h2/keeper.pid")" && wait_for 10 has_ended; }
has_ended() { ! running "$(cat "$tmp/h2/keeper.pid")"; }
# record HOME HOME: web has two copies in sync there.
record() {
    ctl 1 "$(jq -cn '{id: 1, op: "put", key: "xen/copies/web", value: {generation: 1, copies: [$ARGS.positional | to_entries[]
        | {volume: "vg/half\(.key)", id: "id\(.key)", array: "a", current: true, home: .value}]} | tojson}' --args "$@")" >"$tmp/out"
}
wait_for 10 finds 1 ''

echo 'the only other host has no keeper, or no watchdog'
ends_keeper TERM
wait_for 5 finds 1 "no-failover $net.1,no-starts $net.2"
has check "if $net.1 fails, xen-keeper does not run on $net.2, so there is no failover for web"
mv "$tmp/watchdog" "$tmp/elsewhere"
keeper 2
lacks_watchdog() { on 1 xen-domctl explain web | grep "not protected: .*$net.2 lacks the watchdog device"; }
wait_for 10 lacks_watchdog
mv "$tmp/elsewhere" "$tmp/watchdog"
ends_keeper TERM
keeper 2
wait_for 10 finds 1 ''
ends_keeper KILL
finds 2 "no-starts $net.2"
keeper 2

echo 'a mirror needs vg-keeper on both hosts'
record "$net.1" "$net.2"
finds 1 "no-failover $net.1,no-failover $net.2"
has check "if $net.1 fails, vg-keeper does not run on $net.2"

echo 'the host with all copies is not removed'
record "$net.2" "$net.2"
fails 1 on 2 cluster-leave --remove
has err "without $net.2: no copy of vg/half0 is left for web"
on 1 cluster-fence test --really "$net.2" 2>"$tmp/err" </dev/null || :
has err "without $net.2: no copy of vg/half0 is left for web"

echo 'no host may be switched off while a copy has no known host'
record "$net.1" 02:00:00:00:00:02
on 1 xen-domctl maintenance "$net.2" on
fails 1 on 1 xen-domctl maintenance "$net.2"
has out "web: vg/half1 may be on this host's disks"
ctl 1 '{"id":1,"op":"delete","key":"xen/copies/web"}' >"$tmp/out"
on 1 xen-domctl maintenance "$net.2"
on 1 xen-domctl maintenance "$net.2" off

echo 'after one host has gone, the next one is needed'
fails 0 on 3 cluster-leave --wait
has err "without $net.3: if $net.1 fails, no majority is left to restart web"
wait_for 10 finds 1 "no-majority $net.1,no-majority $net.2"
fails 0 on 1 xen-domctl maintenance "$net.2" on
has err "without $net.2: the other hosts have no majority, which stops web"
fails 1 on 1 xen-domctl maintenance "$net.2"
has out 'its vote is needed'
fails 1 on 2 cluster-leave
has err "$net.2 stays, because the others need its vote"
! grep 'stops web' "$tmp/err" || fail 'it says that a guest would stop'
fails 1 on 2 cman_tool leave

echo 'two voters with a watchdog must be a pair'
sed "s/config_version=\"1\"/config_version=\"2\"/; /nodeid=\"3\"/d" "$tmp/cluster.conf" >"$tmp/next.conf"
fails 1 on 1 cluster-conf update "$tmp/next.conf"
has err "each reboot of $net.2 takes the majority, which stops web"

echo 'a shutdown is not refused'
on 2 env SERVICE_RESULT=success cluster-leave --wait
