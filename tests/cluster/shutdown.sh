#!/bin/sh
# A shutdown that would end the majority hands the votes to the host that stays, and they come back by themselves.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/cluster.sh"
requires jq
states_in_memory
# To these daemons, each SIGTERM is a shutdown by systemd.
mkdir -p "$tmp/run/systemd/system" "$tmp/run/cluster"
: >"$tmp/run/cluster/going-down"
mount --bind "$tmp/run" /run

token=500
conf 3
sed -i 's/nodeid="3"/& witness="1"/' "$tmp/cluster.conf"
for number in 1 2 3; do join $number; done
quorate 1 2 3
clvm-lock take --socket "$tmp/1.sock" --host D_web >/dev/null

# has_votes PRESENT ALL
has_votes() { cluster-stat --socket "$tmp/1.sock" --json | jq -e ".quorate and .votes == $1 and .votes_expected == $2"; }

# reboots NODE
reboots() {
    wait_for 10 has_votes 2 3
    down "$1" TERM
    has_votes 1 1 >/dev/null || fail "$(stat 1)"
    lock 1 -w 5 other -- true
    cluster-stat --socket "$tmp/1.sock" --check --json | jq -e "any(.notices[]; .cause == \"sole-voter $net.1\")" >/dev/null ||
        fail 'the check does not say that all depends on one host'
    join "$1"
    wait_for 10 has_votes 2 3
}

echo 'the witness is off, and the idle host reboots'
wait_for 10 has_votes 3 3
down 3
reboots 2

echo 'a host is dead, and the witness reboots'
join 3
wait_for 10 has_votes 3 3
# The witness must be a member again before the host dies.
quorate 3
down 2
reboots 3

echo 'when the whole cluster is switched off, the votes stay'
: >/run/cluster/all-going-down
down 3 TERM
equal 'the voters' "$(cluster-stat --socket "$tmp/1.sock" --json | jq .votes_expected)" 3
