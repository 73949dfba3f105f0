#!/bin/sh
# A target that init started waits for a disk or an interface that comes later, because init gives up a
# program that ends ten times in a moment. A person or a script is told at once what is missing.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
requires_root
requires unshare
netns target
truncate -s 1M "$tmp/disk" "$tmp/other"

# by_init ARGUMENT...: starts the target as a child of process 1 in a namespace of its own; $job is the job to
# wait for.
by_init() {
    rm -f "$tmp/line" "$tmp/log"
    ip netns exec "$(ns target)" unshare --pid --fork --kill-child --mount-proc sh -c \
        '"$@" & wait $!; echo "status $?" >&2; sleep 1000' \
        sh "$BIN/aoe-vblade" "$@" >"$tmp/line" 2>"$tmp/log" </dev/null &
    job=$!
    cleanup "end $job"
}
says() { wait_for 10 grep -q "^aoe-vblade: e7.3: waiting: .*$1" "$tmp/log"; }
serves() { wait_for 10 grep -q "e7.3, 2048 sectors O_RDWR" "$tmp/line"; }

# First the interface is missing, then the disk. Each is reported once.
by_init 7 3 late0 "$tmp/late"
says "$tmp/late: No such file or directory"
mv "$tmp/disk" "$tmp/late"
says "late0: No such device"
ip -n "$(ns target)" link add name late0 type veth peer name far0
serves
equal "lines" "$(grep -c waiting "$tmp/log")" 2
end "$job"

# A former process holds the disk for longer than a moment.
flock "$tmp/late" sleep 1000 &
holder=$!
cleanup "end $holder"
taken() { ! flock -n "$tmp/late" true; }
wait_for 10 taken
by_init 7 3 late0 "$tmp/late"
says "claimed by another process"
# The program that flock(1) runs holds the lock, too.
for child in $(cat "/proc/$holder/task/$holder/children") $holder; do kill "$child" || :; done
serves
end "$job"

# An error that does not go away by itself ends the target, even under init.
by_init -o 99999 7 3 late0 "$tmp/late"
wait_for 10 grep -q "status 1" "$tmp/log"
grep -q "Offset 99999 too large for 2048-sector export" "$tmp/log" || fail "$(cat "$tmp/log")"
end "$job"

# The target does not take over an address when the other disk is gone for a moment: it waits to be told.
start first ip netns exec "$(ns target)" aoe-vblade 7 3 late0 "$tmp/other"
wait_for 10 grep -q "e7.3, 2048 sectors" "$tmp/first"
by_init 7 3 late0 "$tmp/late"
wait_for 10 grep -q "serves another disk as e7.3: give one of them another slot; not served until SIGHUP" "$tmp/log"
end "$pid"
shell=$(tr -d ' ' <"/proc/$job/task/$job/children")
kill -HUP "$(tr -d ' ' <"/proc/$shell/task/$shell/children")"
wait_for 10 grep -q "status 1" "$tmp/log"
equal "stdout" "$(cat "$tmp/line")" ""
end "$job"

# A person is told at once.
fails 1 in_ns target aoe-vblade 7 3 late1 "$tmp/late"
equal "stderr" "$(cat "$tmp/err")" "aoe-vblade: late1: No such device"
fails 1 in_ns target aoe-vblade 7 3 late0 "$tmp/none"
equal "stderr" "$(cat "$tmp/err")" "aoe-vblade: $tmp/none: open: No such file or directory"

# A target with a table waits for a missing disk, no matter who started it.
printf '%s\n' "7 3 late0 $tmp/later" "7 4 late0 $tmp/other" >"$tmp/exports"
start table ip netns exec "$(ns target)" aoe-vblade --config "$tmp/exports"
wait_for 10 grep -q "e7.3: not served: $tmp/later: open: No such file or directory; the export starts as soon as its disk and NICs are available" "$tmp/table"
wait_for 10 grep -q "e7.4, 2048 sectors" "$tmp/table"
mv "$tmp/late" "$tmp/later"
wait_for 10 grep -q "e7.3: served now" "$tmp/table"
