#!/bin/sh
# aoe-flush --dead and aoe-warm, with real targets on a cable. A script plays the driver's files. The
# parameter aoe_deadsecs is lowered only while it must be, and put back whatever happens.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
requires_root
netns target
netns client
veth target client
truncate -s 3M "$tmp/3" "$tmp/4"
. "$top/tests/lib/aoe-driver.sh"
note=$tmp/run/aoe-flush.deadsecs
# target SLOT: starts a target; its process is in $tmp/target.SLOT.
target() {
    ip netns exec "$(ns target)" aoe-vblade 7 "$1" eth1 "$tmp/$1" >"$tmp/line.$1" 2>"$tmp/log.$1" </dev/null &
    echo $! >"$tmp/target.$1"
    cleanup "end $!"
    wait_for 10 test -s "$tmp/line.$1"
}
silence() {
    kill "$(cat "$tmp/target.$1")"
    wait "$(cat "$tmp/target.$1")" || :
}
is_low() { [ "$(cat "$parameter")" = 1 ]; }
is_back() { [ "$(cat "$parameter")" = "$1" ] && [ ! -s "$note" ]; }
dead() { in_ns client aoe-flush --dead "$@"; }
# refused WORDS NAME...: expects exit status 1 with these words, and the parameter as it was.
refused() {
    words=$1
    shift
    fails 1 dead "$@"
    grep -q "$words" "$tmp/err" || fail "--dead $*: $(cat "$tmp/err")"
    is_back 180 || fail "--dead $*: left aoe_deadsecs=$(cat "$parameter"), the note $(cat "$note")"
}
# begun NAME...: a run in the background that has lowered the parameter; $pid is its process.
begun() {
    ip netns exec "$(ns client)" aoe-flush --dead --timeout 20 "$@" >"$tmp/out" 2>"$tmp/err" </dev/null &
    pid=$!
    cleanup "end $pid"
    wait_for 10 is_low
}
ended() {
    status=0
    wait "$pid" || status=$?
}

# --- what is refused
device e7.3 up "1 0"
device e7.4 up "0 0"
target 3
target 4
refused "aoe-flush: e7.3: ..:..:..:..:..:.. on eth1 answers: it is not dead" e7.3
refused "aoe-flush Error: .e9.9. is not an aoe device" e9.9
refused "which devices? Name them"
silence 3
silence 4
refused "e7.4: does not answer either: name it as well if it is dead" e7.3
target 4
device e7.4 up "0 2"
refused "e7.4: has requests that hang" e7.3
device e7.4 up "0 0"
refused "e7.3: timed out: the aoe driver has not marked this device as down yet" --timeout 1.5 e7.3
rm "$parameter"
fails 1 dead e7.3
grep -q "aoe_deadsecs: No such file" "$tmp/err" || fail "no driver: $(cat "$tmp/err")"
rm "$note"
echo 180 >"$parameter"
fails 1 dead --timeout 0 e7.3

# --- what works
driver e7.3
dead e7.3
is_back 180 || fail "aoe_deadsecs=$(cat "$parameter") after a success"
equal "the state" "$(cat "$tmp/sys/block/etherd!e7.3/state")" down,closewait
dead e7.3
device e7.3 up "0 0"
echo 0 >"$parameter"
driver e7.3
dead e7.3
is_back 0 || fail "aoe_deadsecs=$(cat "$parameter"), not what it was"
echo 180 >"$parameter"
# Another device is busy, but makes progress.
device e7.3 up "1 0"
device e7.4 up "0 2"
n=0
while :; do
    n=$((n + 1))
    shows "$tmp/sys/block/etherd!e7.4/stat" "$n 0 0 0 7"
    sleep 0.05
done &
busy=$!
cleanup "end $busy"
driver e7.3
dead e7.3
is_back 180 || fail "aoe_deadsecs=$(cat "$parameter") with another that is busy"
end $busy
device e7.4 up "0 0"
silence 4
device e7.3 up "1 0"
driver e7.3
driver e7.4
dead e7.3 e7.4
is_back 180 || fail "aoe_deadsecs=$(cat "$parameter") after two"
target 4
device e7.3 up "1 0"
device e7.4 up "0 0"

# --- the parameter is put back whatever happens
for signal in TERM HUP; do
    begun e7.3
    kill -$signal $pid
    ended
    case $signal in TERM) wanted=143 ;; *) wanted=129 ;; esac
    equal "status after SIG$signal" $status $wanted
    is_back 180 || fail "SIG$signal: aoe_deadsecs=$(cat "$parameter")"
done
begun e7.3
silence 4
ended
equal "status when another falls silent" $status 1
grep -q "e7.4: does not answer either" "$tmp/err" || fail "another falls silent: $(cat "$tmp/err")"
is_back 180 || fail "another falls silent: aoe_deadsecs=$(cat "$parameter")"
target 4
begun e7.3
target 3
ended
equal "status when it comes back" $status 1
grep -q "answers: it is not dead" "$tmp/err" || fail "it comes back: $(cat "$tmp/err")"
is_back 180 || fail "it comes back: aoe_deadsecs=$(cat "$parameter")"
silence 3
begun e7.3
kill -KILL $pid
ended
wait_for 5 is_back 180
# A second run waits for the first one, and does not take the lowered value for the original one.
begun e7.3
first=$pid
ip netns exec "$(ns client)" aoe-flush --dead e7.3 >"$tmp/out" 2>"$tmp/err" </dev/null &
second=$!
cleanup "end $second"
waits() { find "/proc/$second/fd" -lname '*[socket]*' 2>/dev/null | grep -q . && is_low; }
wait_for 10 waits
driver e7.3
pid=$first
ended
equal "the first of two" $status 0
pid=$second
ended
equal "the second of two" $status 0
is_back 180 || fail "two at once: aoe_deadsecs=$(cat "$parameter")"
device e7.3 up "1 0"
# The run and its keeper were killed: the next run of any kind puts the parameter back.
begun e7.3
keeper=$(ps -o pid= --ppid $pid | tr -d ' ' | head -n 1)
[ "$(echo "$keeper" | wc -w)" = 1 ] || fail "keepers: $keeper"
kill -KILL "$keeper" $pid
ended
is_low || fail "nobody was left to put it back, yet it is $(cat "$parameter")"
equal "the note" "$(cat "$note")" 180
in_ns client aoe-flush 2>"$tmp/err"
equal "put right" "$(cat "$tmp/err")" "aoe-flush: aoe_deadsecs: restored to 180; an aoe-flush that was killed had left it changed"
is_back 180 || fail "not put right: $(cat "$parameter")"
# An administrator has changed the parameter since then, so the noted value no longer counts.
echo 180 >"$note"
echo 8 >"$parameter"
in_ns client aoe-flush
is_back 8 || fail "an admin's value is gone: $(cat "$parameter")"
echo nonsense >"$note"
fails 1 dead e7.3
grep -q "nonsense. is not a number: set aoe_deadsecs yourself" "$tmp/err" || fail "a note of nonsense: $(cat "$tmp/err")"

# --- aoe-warm
estimate=$tmp/sys/kernel/debug/aoe/e7.3
cold="rttavg: 249024 rttdev: 1781223"
warm="rttavg: 230 rttdev: 12"
device e7.3 down "0 0"
truncate -s 3M "$tmp/etherd/e7.3"
dd if="$tmp/etherd/e7.3" of=/dev/null bs=512 count=1 iflag=direct 2>/dev/null || skip "no direct I/O in $tmp"
shows "$estimate" "$cold"
fails 1 aoe-warm
fails 1 aoe-warm e7
equal "no device" "$(cat "$tmp/err")" "aoe-warm: \`e7': not a device such as e0.1"
fails 1 aoe-warm --once e7.3
equal "it is down" "$(cat "$tmp/err")" "aoe-warm: e7.3: down: waiting until it is up"
shows "$tmp/sys/block/etherd!e7.3/state" up
fails 1 aoe-warm --once e7.3
equal "it stays cold" "$(cat "$tmp/err")" "aoe-warm: e7.3: round trip 249024 us, a lost frame is sent again after 14748 ms"
shows "$estimate" "$warm"
aoe-warm --once e7.3 2>"$tmp/err"
equal "it is warm" "$(cat "$tmp/err")" "aoe-warm: e7.3: round trip 230 us, a lost frame is sent again after 1 ms"

aoe-warm --interval 0.05 --ready-fd 3 e7.3 2>"$tmp/warm" 3>"$tmp/ready" </dev/null &
pid=$!
cleanup "end $pid"
wait_for 10 test -s "$tmp/ready"
lines() { [ "$(wc -l <"$tmp/warm")" -ge "$1" ]; }
lines 1
# After an error it opens the device anew, and then closes the old descriptor. A look at a running process could miss both.
is_stopped() { ! ps -L -o state= -p $pid | grep -qv T; }
is_open() {
    kill -STOP $pid && wait_for 10 is_stopped
    descriptors=$(find "/proc/$pid/fd" -lname "*/etherd/e7.3")
    kill -CONT $pid
    [ -n "$descriptors" ]
}
is_open || fail "it does not keep the device open"
# The driver has lost its estimate. aoe-warm reads until the estimate is small again; here the script makes it
# small.
shows "$estimate" "$cold"
wait_for 10 lines 2
shows "$estimate" "$warm"
# Reads fail while the target answers. If the device were closed, the death of that host would cost 15 seconds.
truncate -s 0 "$tmp/etherd/e7.3"
wait_for 10 grep -q "e7.3: cannot read the device: its size is 0" "$tmp/warm"
is_open || fail "it closes a device that is up"
# The driver gives the device up. aoe-warm must not keep it open, or it could not come back.
shows "$tmp/sys/block/etherd!e7.3/state" down,closewait
wait_for 10 grep -q "e7.3: down,closewait: waiting until it is up" "$tmp/warm"
wait_for 10 eval '! (is_open)'
# After the last close it has the device removed.
rm "$tmp/etherd/flush"
: >"$tmp/etherd/flush"
shows "$tmp/sys/block/etherd!e7.3/state" down
wait_for 10 test -s "$tmp/etherd/flush"
equal 'the command that spares open devices' "$(od -An -c "$tmp/etherd/flush" | tr -d ' ')" '\n'
truncate -s 3M "$tmp/etherd/e7.3"
said=$(grep -c "after 1 ms" "$tmp/warm" || :)
shows "$tmp/sys/block/etherd!e7.3/state" up
again() { [ "$(grep -c "after 1 ms" "$tmp/warm")" -gt "$said" ]; }
wait_for 10 again
kill $pid
ended
equal "status after SIGTERM" $status 0
