#!/bin/sh
# Two disks at one address destroy the data on both: Linux takes them for two paths to one disk, and writes to
# them in turn. The second target is refused at its start. If it starts all the same, as vblade does, the
# first one reports it.
. "$(dirname -- "$0")/../lib/base.sh"
requires jq python3
. "$top/tests/lib/aoe.sh"
truncate -s 1M "$tmp/a" "$tmp/b"
there=$(mac_of client)
here=$(mac_of target)

# other COMMAND...: a target on the other host, whose disk is $tmp/b; $other is its process.
other() {
    rm -f "$tmp/other"
    ip netns exec "$(ns client)" "$@" >"$tmp/other" 2>"$tmp/other-log" </dev/null &
    other=$!
    cleanup "end $other"
    wait_for 10 test -s "$tmp/other"
}
# refused WHO HOST COMMAND...: on that host the command ends with status 1, and says who has the address and
# what to do.
refused() {
    who=$1 host=$2
    shift 2
    fails 1 timeout 30 ip netns exec "$(ns "$host")" "$@"
    equal "stdout" "$(cat "$tmp/out")" ""
    grep -q "eth1: $who serves another disk as e7.3: give one of them another slot" "$tmp/err" || fail "$(cat "$tmp/err")"
}
doubles() { ask '{"request":"exports"}' | jq -r '.exports[].doubles | join(" ")'; }

# --- the same line on two hosts
serve aoe-vblade --control "$tmp/control" 7 3 eth1 "$tmp/a"
refused "$here" client aoe-vblade 7 3 eth1 "$tmp/b"
# A mask list that leaves the other host out does not hide the disk from it.
ended
serve aoe-vblade --control "$tmp/control" -m 02:00:00:00:00:99 7 3 eth1 "$tmp/a"
refused "$here" client aoe-vblade 7 3 eth1 "$tmp/b"
ended
# The same line twice on one host, where neither hears the other.
serve aoe-vblade --control "$tmp/control" 7 3 eth1 "$tmp/a"
refused "process $pid" target aoe-vblade 7 3 eth1 "$tmp/b"
running "$pid" || fail "the first one ended"

# --- a target that does not ask first
if command -v vblade >/dev/null; then
    # Log lines that a host causes with every frame must not displace the warning.
    for byte in $(seq 10 39); do echo "10 00 0007 03 01 000000$byte 0000 0000 00 04 0001 $byte"; done |
        in_ns client "$send" -t "$to" -w 1 eth1 >/dev/null
    other vblade 7 3 eth1 "$tmp/b"
    wait_for 10 grep -q "e7.3: ANOTHER DISK answers from this address, at MAC address $there" "$tmp/log"
    equal "told over the control socket" "$(doubles)" "$there"
    aoe-stat --target "$tmp/control" | grep -q "^e7.3: ANOTHER DISK answers from this address, of $there" || fail "aoe-stat"
    equal "served all the same" "$(written 03 0100 a)" 41000040
    ended
    refused "$there" target aoe-vblade 7 3 eth1 "$tmp/a"

    # If one line of a table is not served, the others are served all the same.
    printf '%s\n' "7 3 eth1 $tmp/a" "7 4 eth1 $tmp/c" >"$tmp/exports"
    truncate -s 1M "$tmp/c"
    serve aoe-vblade --control "$tmp/control" --config "$tmp/exports"
    equal "the table" "$(cat "$tmp/line")" "pid $pid: e7.4, 2048 sectors O_RDWR"
    grep -q "e7.3: not served: eth1: $there serves another disk as e7.3" "$tmp/log" || fail "$(cat "$tmp/log")"
    end "$other"
    kill -HUP "$pid"
    wait_for 10 grep -q "e7.3: served now" "$tmp/log"
    ended
fi

# --- what is no other disk: one disk behind two hosts, another interface of the same target, and the target's
# former process
serve aoe-vblade --control "$tmp/control" --disk-id array7 7 3 eth1 "$tmp/a"
refused "$here" client aoe-vblade --disk-id array8 7 3 eth1 "$tmp/b"
other aoe-vblade --disk-id array7 7 3 eth1 "$tmp/b"
# The first one asks the other which disk it has.
asked() { kill -USR1 "$other" && grep -q "e7.3: frames=[1-9]" "$tmp/other-log"; }
wait_for 10 asked
doubles >/dev/null
equal "one disk" "$(doubles)" ""
end "$other"
ended
ip -n "$(ns target)" link add name eth2 type veth peer name eth3
for end in eth2 eth3; do ip -n "$(ns target)" link set $end up; done
serve aoe-vblade --control "$tmp/control" 7 3 eth2,eth3 "$tmp/a"
kill -KILL "$pid"
wait "$job" || :
serve aoe-vblade --control "$tmp/control" 7 3 eth2,eth3 "$tmp/a"
equal "its own interfaces" "$(doubles)" ""
ended

# --- a table leaves out a line whose address another process of this host has, until the next SIGHUP
truncate -s 1M "$tmp/c"
printf '%s\n' "7 3 eth1 $tmp/b" "7 4 eth1 $tmp/c" >"$tmp/exports"
serve aoe-vblade 7 3 eth1 "$tmp/a"
first=$pid
start table ip netns exec "$(ns target)" aoe-vblade --config "$tmp/exports"
wait_for 10 grep -q "e7.4, 2048 sectors" "$tmp/table"
grep -q "e7.3: not served: eth1: process $first serves another disk as e7.3" "$tmp/table" || fail "$(cat "$tmp/table")"
end "$first"
kill -HUP "$pid"
wait_for 10 grep -q "e7.3: served now" "$tmp/table"
end "$pid"

# --- both hosts start at the same moment: one of them serves
for round in 1 2 3 4 5; do
    for host in target client; do
        ip netns exec "$(ns $host)" aoe-vblade 7 3 eth1 "$tmp/$([ $host = target ] && echo a || echo b)" \
            >"$tmp/$host" 2>"$tmp/$host-log" </dev/null &
        eval "$host=\$!"
        cleanup "end $!"
    done
    # shellcheck disable=SC2154 # set by eval
    one_is_left() { ! running "$target" || ! running "$client"; }
    wait_for 10 one_is_left
    wait_for 10 test -s "$tmp/target" -o -s "$tmp/client"
    [ ! -s "$tmp/target" ] || [ ! -s "$tmp/client" ] || fail "round $round: both serve"
    end "$target"
    end "$client"
done
