#!/bin/sh
# --state: a host's change is stored before the host gets its answer. This does not keep other hosts waiting,
# however often the host changes something and however slow the disk is.
. "$(dirname -- "$0")/../lib/base.sh"
requires strace python3
. "$top/tests/lib/aoe.sh"
truncate -s 1M "$tmp/disk"
mkdir "$tmp/state"
serve_slowly() {
    serve strace -f -qq -o "$tmp/trace" -e trace=fsync -e inject=fsync:delay_enter=100000 \
        "$BIN/aoe-vblade" --engine threads --state "$tmp/state" 7 3 eth1 "$tmp/disk"
}
serve_slowly
# set BYTE...: the config string, by force, to each of them in turn without waiting for an answer.
set_to() { for byte; do echo "10 00 0007 03 01 000000$byte 0000 0000 00 04 0001 $byte"; done; }
tell() { in_ns client "$send" -t "$to" "$@" eth1; }

# shellcheck disable=SC2046 # a word each
set_to $(seq 10 59) | tell -w 1 >/dev/null
equal "the last of many is answered" "$(set_to 60 | tell -w 10000 | cut -c 21-48)" 0080000102140001600000000000
grep -q '"config": "60"' "$tmp/state/e7.3.json" || fail "not kept: $(cat "$tmp/state/e7.3.json")"
# Each time there are two calls: one for the file and one for its folder.
[ "$(grep -c 'fsync(' "$tmp/trace")" -le 8 ] || fail "kept $(grep -c 'fsync(' "$tmp/trace") / 2 times"

# The log says who changed what, and not every time; and the same of the control socket.
lines=$(grep -c "e7.3: $mac has changed the config string, 1 bytes now" "$tmp/log") || fail "$(cat "$tmp/log")"
[ "$lines" -lt 51 ] || fail "a line for every change"
# A host is added to the mask list, and a reservation made.
ended
serve aoe-vblade --control "$tmp/control" 7 3 eth1 "$tmp/disk"
echo "10 00 0007 03 02 00000001 00 01 00 01 0001 $(echo "$mac" | tr -d :)" | tell -w 10000 >/dev/null
echo "10 00 0007 03 03 00000001 01 01 $(echo "$mac" | tr -d :)" | tell -w 10000 >/dev/null
equal "over the control socket" "$(ask '{"request":"mask","add":["02:00:00:00:00:99"]}')" '{"answer":"done"}'
ended
equal "the log" "$(grep 'has changed' "$tmp/log")" "aoe-vblade: e7.3: $mac has changed the mask list, 1 hosts now
aoe-vblade: e7.3: $mac has changed the reservation, 1 hosts now
aoe-vblade: e7.3: the control socket has changed the mask list, 2 hosts now"
serve_slowly

# When the target is told to end, it first stores the changes that are left, and answers them.
set_to 61 | tell -w 1 >/dev/null
set_to 62 | tell -w 10000 >"$tmp/answer" &
client=$!
taken() { kill -USR1 "$pid" && grep -q "e7.3: frames=2 " "$tmp/log"; }
wait_for 10 taken
ended
wait $client
equal "answered at the end" "$(cut -c 33-38 "$tmp/answer")" 000162
grep -q '"config": "62"' "$tmp/state/e7.3.json" || fail "not kept: $(cat "$tmp/state/e7.3.json")"
