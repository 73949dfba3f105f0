#!/bin/sh
# An address that had a physical volume is not given to another disk, by a reload or by a restart.
. "$(dirname -- "$0")/../lib/base.sh"
requires python3 jq unshare
. "$top/tests/lib/aoe.sh"
head=$top/tests/golden/lvm/01-single.head
# disk NAME [ID]: a file, with the label of a physical volume if there is an id. With UNUSED it is in no group yet.
disk() {
    truncate -s 1M "$tmp/$1"
    [ -z "${2-}" ] || python3 - "$head" "$tmp/$1" "$2" "${3-}" <<'END'
import struct, sys, zlib
head, path, pv, unused = sys.argv[1:]
label = bytearray(open(head, "rb").read()[512:1024])
label[32:64] = pv.replace("-", "").encode()
label[140] = not unused
label[16:20] = struct.pack("<I", zlib.crc32(label[20:], 0x0A685930) ^ 0xFFFFFFFF)
with open(path, "r+b") as file:
    file.seek(512)
    file.write(label)
END
}
ours=aaaaaa-aaaa-aaaa-aaaa-aaaa-aaaa-aaaaaa theirs=bbbbbb-bbbb-bbbb-bbbb-bbbb-bbbb-bbbbbb
disk ours
disk theirs $theirs
disk blank
disk successor $ours UNUSED
untouched=$(cd "$tmp" && cksum theirs blank successor)
# table LINE: e7.4 is always there, so that the target says that it serves.
table() { printf '7 3 eth1 %s\n7 4 eth1 %s\n' "$*" "$tmp/other" >"$tmp/table"; }
disk other
target() { serve aoe-vblade --config "$tmp/table" --control "$tmp/control" --state "$tmp/state"; }
refused() { ask '{"request":"exports"}' | jq -c '.refused[]? | [.export, .path, .expected, .found]'; }
is_refused() { [ "$(refused)" = "[\"e7.3\",\"$tmp/$1\",\"$ours\",$2]" ]; }
is_served() { ask '{"request":"exports"}' | jq -e '.exports[0].export == "e7.3" and .refused == null'; }
is_silent() { equal 'the answer to a write' "$(written 03 20 7 eth1 200)" ''; }

echo 'a blank disk is served, and remembered when it gets its label'
table "$tmp/ours"
target
disk ours $ours
wait_for 10 grep -qx $ours "$tmp/state/e7.3.pv"

echo 'a reload with another disk'
for other in "theirs \"$theirs\"" 'blank null' "successor \"$ours+unused\""; do
    table "$tmp/${other% *}"
    kill -HUP "$pid"
    wait_for 10 is_refused "${other% *}" "${other#* }"
    is_silent
done
table "$tmp/ours"
kill -HUP "$pid"
wait_for 10 is_served

echo 'a restart with another disk'
kill -KILL "$pid"
wait "$job" || :
table "$tmp/theirs"
target
is_refused theirs "\"$theirs\"" || fail "$(refused)"
is_silent
table "$tmp/theirs" --replaces $ours
kill -HUP "$pid"
wait_for 10 grep -q 'served after 20 seconds of silence' "$tmp/log"
is_silent
ended
fails 1 in_ns target aoe-vblade --state "$tmp/state" 7 3 eth1 "$tmp/blank"
grep -q "blank has no PV, but this AoE address had PV $ours: .* --replaces $ours" "$tmp/err" || fail "$(cat "$tmp/err")"

echo 'under init a single export stays to say so, and ends at SIGHUP'
start init.log ip netns exec "$(ns target)" unshare -pf --kill-child sh -c '"$@"; echo ended' - \
    aoe-vblade --state "$tmp/state" --control "$tmp/control" 7 3 eth1 "$tmp/blank"
wait_for 10 is_refused blank null
is_silent
child() { tr -d ' ' <"/proc/$1/task/$1/children"; }
kill -HUP "$(child "$(child "$pid")")"
wait_for 10 grep -qx ended "$tmp/init.log"
equal 'the other disks' "$(cd "$tmp" && cksum theirs blank successor)" "$untouched"

echo 'a disk that loses its label while it is served leaves the address to any other'
table "$tmp/ours"
target
dd if=/dev/zero of="$tmp/ours" bs=1k count=1 conv=notrunc status=none
ended
table "$tmp/theirs"
target
is_served >/dev/null
