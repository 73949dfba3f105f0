#!/bin/sh
# Nine nodes and the faults of a bad day of the network, while clients on four nodes record what they see.
# There is a short break, a switch that is gone for thirty token times, one that comes and goes around the
# token time, a split of four against five, and a leader that dies. No node is lost for good.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/spaces.sh"
requires cluster-history

token=1000
all='1 2 3 4 5 6 7 8 9'
conf 9
states_in_memory
spaces 9
for number in $all; do settle "$number"; done
# shellcheck disable=SC2086 # a list of numbers
everybody() {
    quorate $all
    for number in $all; do wait_for 20 members "$number" 9; done
    alive $all
}
everybody
mkdir "$tmp/history"
start run.log cluster-history run --out "$tmp/history" --clients 1 --keys --seed "$$" \
    "$tmp/1.sock" "$tmp/3.sock" "$tmp/6.sock" "$tmp/9.sock"
clients=$pid
answers_so_far() { find "$tmp/history" -name '*.history' -exec cat {} + | grep -c '"end"' || :; }
more() {
    kill -0 "$clients" || fail "the clients ended: $(cat "$tmp/run.log")"
    [ "$(answers_so_far)" -gt "$1" ]
}
goes_on() { wait_for 30 more $(($(answers_so_far) + 300)); }
# Shows the state of each node if the test fails.
at_the_end() {
    [ "$status" = 0 ] || for number in $all; do
        stat "$number" || :
        tail -n 5 "$tmp/join$number.log"
    done
}
cleanup at_the_end
goes_on

# A blink that is shorter than the time between two signs of life changes nothing.
lost() { cat "$tmp"/join*.log | grep -c 'is lost\|not quorate: ' || :; }
before=$(lost)
first=$(leader 2)
for victim in "$first" $((first % 9 + 1)); do
    cut "$victim"
    mend "$victim"
done
goes_on
[ "$(lost)" = "$before" ] || fail "lost by a blink: $(tail -n 3 "$tmp"/join*.log)"
equal 'leader after a blink' "$(leader 2)" "$first"

# The whole network is gone for thirty token times. Clients are told why they wait; then all is as before.
# shellcheck disable=SC2086
cut $all
for number in $all; do wait_for 10 inquorate "$number"; done
fails 1 lock 4 -n alone -- true
grep -q 'not quorate: 1 of [79] votes, [45] needed' "$tmp/err" || fail "$(cat "$tmp/err")"
sleep "$((30 * token / 1000))"
# shellcheck disable=SC2086
mend $all
everybody
goes_on

# Four against five: the five go on, the four do not, and come back. Only seven nodes vote, and which ones depends on who
# was first. So the five are chosen among the voters.
five=$(stat 2 | awk '$1 ~ /^[1-9]$/ && $4 ~ /^(voter|leader)$/ { print $1 }' | head -n 5 | xargs)
four=$(echo "$all" | tr -d "$five" | sed 's/./& /g' | xargs)
equal 'the two sides' "${#five} ${#four}" '9 7'
# shellcheck disable=SC2086
cut $four
for number in $four; do wait_for 10 inquorate "$number"; done
lock "${five%% *}" -w 60 majority -- true || fail "five of nine do not go on: $(stat "${five%% *}")"
fails 1 lock "${four%% *}" -n minority -- true
# shellcheck disable=SC2086
mend $four
everybody

# A cable that is down and up around the token time.
flapping=$(($(leader 1) % 9 + 1))
for pause in 0.1 0.3 0.4 0.5; do
    cut "$flapping"
    sleep "$pause"
    mend "$flapping"
    sleep "$pause"
done
everybody

# The leader dies in the middle of it all and comes back.
first=$(leader 1)
other=$((first % 9 + 1))
down "$first"
lock "$other" -w 60 after-the-leader -- true || fail "no lock after the leader was killed: $(stat "$other")"
settle "$first"
everybody
goes_on
kill "$clients"
wait "$clients" || fail "$(cat "$tmp/run.log")"
cluster-history check "$tmp/history" || fail 'the history cannot have been'
