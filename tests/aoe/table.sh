#!/bin/sh
# A table of exports on two interfaces. Each export has its own size and address, and one is served on both
# interfaces. SIGHUP adds and removes lines and notices a file that has grown, and the other exports are
# served all the time. A table with an error changes nothing.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
requires jq python3 strace
. "$top/tests/lib/aoe.sh"
ip link add name eth2 netns "$(ns target)" type veth peer name eth2 netns "$(ns client)"
ip -n "$(ns target)" link set eth2 up
ip -n "$(ns client)" link set eth2 up
for disk in a b c; do truncate -s 1M "$tmp/$disk"; done
cat >"$tmp/exports" <<END
# shelf slot netif file
7 1 eth1,eth2 $tmp/a
7 2 eth2 $tmp/b -r
END
serve aoe-vblade --config "$tmp/exports" --control "$tmp/control"
wait_for 10 grep -q e7.2 "$tmp/line"
equal "the lines" "$(cat "$tmp/line")" "pid $pid: e7.1, 2048 sectors O_RDWR
pid $pid: e7.2, 2048 sectors O_RDONLY"

exported() { ask '{"request":"exports"}' | jq -r '.exports[] | "\(.export) \(.sectors) \(.interfaces | join(","))"' | tr '\n' ';'; }
equal "exports" "$(exported)" "e7.1 2048 eth1,eth2;e7.2 2048 eth2;"

has_buffers() { ask '{"request":"exports"}' | jq -e --arg export "$1" ".exports[] | select(.export == \$export) | .buffers == $2"; }

# who INTERFACE: the targets that answer there.
who() { in_ns client aoe-stat --interface "$1" | awk '{ print $1 }' | tr '\n' ' '; }
equal "on eth1" "$(who eth1)" "e7.1 "
equal "on eth2" "$(who eth2)" "e7.1 e7.2 "
# write INTERFACE SLOT SECTOR DIGIT: one sector; prints flags, error, count and status.
write() { written "$2" "${3}00" "$4" "$1"; }
equal "written by one way" "$(write eth1 01 05 a)" 41000040
equal "and the other" "$(write eth2 01 06 b)" 41000040
equal "on the disk" "$(dd if="$tmp/a" bs=512 skip=5 count=2 status=none | od -An -v -tx1 | tr -d ' \n')" \
    "$(printf '%01024d' 0 | tr 0 a)$(printf '%01024d' 0 | tr 0 b)"
equal "read only" "$(write eth2 02 05 a)" 41040141

echo '7 3 eth1' >>"$tmp/exports"
kill -HUP "$pid"
wait_for 10 grep -q "exports: line 4: expected .shelf slot netif filename. and options; serving as before" "$tmp/log"
equal "exports" "$(exported)" "e7.1 2048 eth1,eth2;e7.2 2048 eth2;"

# Under load: nothing that is asked of e7.1 goes unanswered.
truncate -s 2M "$tmp/a"
cat >"$tmp/exports" <<END
7 1 eth1,eth2 $tmp/a
7 3 eth1 "$tmp/c" -b 16
7 2 eth1 $tmp/b
END
(for round in 1 2 3 4 5 6 7 8; do write eth1 01 0$round c; done >"$tmp/answers") &
writes=$!
kill -HUP "$pid"
wait $writes
equal "answers" "$(sort -u "$tmp/answers")" 41000040
wait_for 10 grep -q "e7.3: served now" "$tmp/log"
wait_for 10 grep -q "e7.2: served now" "$tmp/log"
equal "exports" "$(exported)" "e7.1 4096 eth1,eth2;e7.2 2048 eth1;e7.3 2048 eth1;"
grep -q "e7.1: the disk now has 4096 sectors" "$tmp/log" || fail "$(cat "$tmp/log")"
equal "on eth2" "$(who eth2)" "e7.1 "
equal "writable now" "$(write eth1 02 05 a)" 41000040

# The same while the line of this very export changes all the time.
(for round in 1 2 3 4 5 6 7 8; do write eth1 01 1$round d; done >"$tmp/answers") &
writes=$!
buffers=16
while kill -0 $writes 2>/dev/null; do
    buffers=$((buffers + 1))
    sed -i "/^7 1/s|\$| -b $buffers|" "$tmp/exports"
    kill -HUP "$pid"
    wait_for 10 has_buffers e7.1 $buffers
done
wait $writes
equal "answers" "$(sort -u "$tmp/answers")" 41000040

# A denied host stays denied when the line of the export changes, also without --state.
equal "denied" "$(ask "{\"request\":\"deny\",\"export\":\"e7.2\",\"mac\":\"$mac\"}")" '{"answer":"done"}'
sed -i '/^7 2/s/$/ -b 32/' "$tmp/exports"
kill -HUP "$pid"
wait_for 10 has_buffers e7.2 32
equal "still denied" "$(ask '{"request":"exports"}' | jq -r '.exports[] | select(.export == "e7.2") | .denied[]')" "$mac"

# A host that is denied every export is also denied later ones, except where it has been admitted since.
denied_at() { ask '{"request":"exports"}' | jq -r --arg export "$1" '.exports[] | select(.export == $export) | .denied | join(" ")'; }
reload() {
    kill -HUP "$pid"
    wait_for 10 "$@"
}
truncate -s 1M "$tmp/d"
equal "denied everywhere" "$(ask '{"request":"deny","mac":"02:00:00:00:00:77"}')" '{"answer":"done"}'
echo "7 5 eth1 $tmp/d" >>"$tmp/exports"
reload grep -q "e7.5: served now" "$tmp/log"
equal "denied where it was not" "$(denied_at e7.5)" 02:00:00:00:00:77
equal "admitted to one" "$(ask '{"request":"admit","export":"e7.5","mac":"02:00:00:00:00:77"}')" '{"answer":"done"}'
twice() { [ "$(grep -c "e7.5: served now" "$tmp/log")" = 2 ]; }
sed -i '/^7 5/s/$/ -b 32/' "$tmp/exports"
reload twice
equal "still admitted" "$(denied_at e7.5)" ""
equal "and nowhere else" "$(denied_at e7.3)" 02:00:00:00:00:77
away() { [ "$(exported)" = "e7.1 4096 eth1,eth2;e7.2 2048 eth1;e7.3 2048 eth1;" ]; }
sed -i '/^7 5/d' "$tmp/exports"
reload away

# An export whose interface is missing is served when the interface is there.
echo "7 6 eth1,eth3 $tmp/d" >>"$tmp/exports"
reload grep -q "e7.6: not served: eth3: No such device; the export starts as soon as its disk and NICs are available" "$tmp/log"
equal "not by one of its interfaces alone" "$(who eth1)" "e7.1 e7.3 "
ip link add name eth3 netns "$(ns target)" type veth peer name eth3 netns "$(ns client)"
wait_for 10 grep -q "e7.6: served now" "$tmp/log"
ip -n "$(ns target)" link set eth3 up
ip -n "$(ns client)" link set eth3 up
on_eth3() { [ "$(who eth3)" = "e7.6 " ]; }
wait_for 10 on_eth3
equal "denied, as everywhere" "$(denied_at e7.6)" 02:00:00:00:00:77
sed -i '/^7 6/d' "$tmp/exports"
reload away

# An export whose file is missing does not keep the others from being served.
echo "7 4 eth1 $tmp/none" >>"$tmp/exports"
kill -HUP "$pid"
wait_for 10 grep -q "e7.4: not served: $tmp/none: open: No such file or directory" "$tmp/log"
sed -i '/^7 [12]/d' "$tmp/exports"
kill -HUP "$pid"
gone() { [ "$(exported)" = "e7.3 2048 eth1;" ]; }
wait_for 10 gone
equal "on eth2" "$(who eth2)" ""
equal "on eth1" "$(who eth1)" "e7.3 "
ended

# The same over a restart: an export that was not there when the host was denied, and a table whose
# interface is missing from the start.
mkdir "$tmp/state"
state() { serve aoe-vblade --config "$tmp/exports" --control "$tmp/control" --state "$tmp/state"; }
state
equal "denied everywhere" "$(ask '{"request":"deny","mac":"02:00:00:00:00:77"}')" '{"answer":"done"}'
ended
ip -n "$(ns target)" link del eth3
printf '%s\n' "7 5 eth1 $tmp/a" "7 6 eth3 $tmp/d" >>"$tmp/exports"
state
equal "denied after a restart" "$(denied_at e7.5)" 02:00:00:00:00:77
ip link add name eth3 netns "$(ns target)" type veth peer name eth3 netns "$(ns client)"
wait_for 10 grep -q "e7.6: served now" "$tmp/log"
equal "denied as it comes" "$(denied_at e7.6)" 02:00:00:00:00:77
equal "admitted" "$(ask '{"request":"admit","mac":"02:00:00:00:00:77"}')" '{"answer":"done"}'
ended
state
equal "admitted after a restart" "$(denied_at e7.3)$(denied_at e7.5)$(denied_at e7.6)" ""
ended

# A request that comes while a line changes is answered, too: the new export waits for a write under way.
disk=$(mktemp /var/tmp/fivenines-test.XXXXXX)
cleanup "rm -f '$disk'"
truncate -s 1M "$disk"
echo "7 1 eth1 $disk" >"$tmp/exports"
serve strace -f -qq -o "$tmp/trace" -e trace=pwritev2 -e inject=pwritev2:delay_enter=1000000 \
    "$BIN/aoe-vblade" --engine threads --config "$tmp/exports" --control "$tmp/control"
write eth1 01 05 a >"$tmp/answer" &
writes=$!
wait_for 10 grep -q pwritev2 "$tmp/trace"
echo "7 1 eth1 $disk -b 32" >"$tmp/exports"
reload grep -q "e7.1: this export is closed" "$tmp/log"
# This request has a tag of its own, because all clients hear the answer to the write.
answer=$(echo '10 00 0007 01 00 00000002 40 00 01 24 0600 0000 0000 0000' | in_ns client "$send" -t "$to" -w 10000 eth1)
equal "asked in between" "$(echo "$answer" | cut -c 21-28)" 40000040
wait $writes
equal "asked before" "$(cat "$tmp/answer")" 41000040
equal "the new line" "$(ask '{"request":"exports"}' | jq '.exports[].buffers')" 32
ended
