#!/bin/sh
# vg-extender keeps a small snapshot whose origin is overwritten at full speed, also when it is killed again and again.
# extender.sh [MIB] sets the size of the origin.
. "$(dirname -- "$0")/lib.sh"
size=${1:-2048}
new_group 4M
dd if=/dev/urandom of=noise bs=1M count=8 iflag=fullblock status=none
vg-tool lvcreate -q -y -n o -L "${size}M" v

# soon TEST...: waits until the test succeeds.
soon() {
    for _ in $(seq 300); do
        if "$@"; then return; fi
        sleep 0.2
    done
    fail "never: $*: $(cat log)"
}
# write VOLUME MIB: two writers at once.
write() {
    writers=
    for first in 0 1; do
        for block in $(seq "$first" 2 $(($2 / 8 - 1))); do
            dd if=noise of="/dev/v/$1" bs=8M seek="$block" oflag=direct status=none
        done &
        writers="$writers $!"
    done
    for writer in $writers; do wait "$writer" || fail "a write to $1"; done
}
zero() { dd if=/dev/zero of=/dev/v/o bs=4M count=$((size / 4)) oflag=direct status=none; }
# busybox's cmp would take minutes.
sum_of() { dd if="$1" bs=4M count=$((size / 4)) status=none | cksum; }
is_zero() { [ "$(sum_of "/dev/v/$1")" = "$(sum_of /dev/zero)" ] || fail "$1 is not what its origin was: $(cat log)"; }
is_held() { dmsetup info -c --noheadings -o attr | grep -q s; }
is_free() { ! is_held && [ -z "$(ls /run/vg-extender/held)" ]; }
is_valid() { ! dmsetup status v-s | grep -q Invalid; }
start() {
    vg-extender "$@" 2>>log &
    extender=$!
}
end() {
    kill "-$1" "$extender"
    wait "$extender" 2>/dev/null || :
}
trap 'kill "${extender-}" 2>/dev/null || :' EXIT

: >log
zero
start
vg-tool lvcreate -q -s -n s -L 16M v/o
write o "$size"
is_zero s
vg-tool lvremove -q -y v/s
end TERM

# Killed every second, with a gate in front of the origin, and a vg-tool that is so slow that writers have to wait.
printf '#!/bin/sh\nsleep 4\nexec vg-tool "$@"\n' >slow
chmod +x slow
size=96
vg-tool lvreduce -q -y -L "${size}M" v/o 2>/dev/null
zero
vg-tool lvchange --gate v/o
vg-tool lvcreate -q -s -n s -L 8M v/o
export VG_TOOL=/run/slow
start
soon is_held
write o "$size" &
writing=$! kills=0 held=0
while kill -0 "$writing" 2>/dev/null; do
    end KILL
    if is_held; then held=$((held + 1)); fi
    start
    kills=$((kills + 1))
    [ "$kills" -lt 300 ] || fail "the writers do not get on: $(cat log)"
    sleep 1
done
wait "$writing"
echo "killed $kills times, $held of them while writers waited"
[ "$held" -gt 0 ] || fail "no kill has met a hold"
soon is_free
is_zero s
dmsetup table v-o | grep -q queue_if_no_path || fail "the gate does not hold any more"
vg-tool lvremove -q -y v/s
end TERM
# A slow vg-tool outlives its killed daemon, and would extend the next snapshot of this name.
none_extends() { ! grep -qs 'lvexten[d]' /proc/[0-9]*/cmdline; }
soon none_extends

# Writers go on after a signal, when vg-tool keeps failing, and when the group is full.
VG_TOOL=false
vg-tool lvcreate -q -s -n s -L 4M v/o
start
soon is_held
end TERM
is_free || fail "suspended after SIGTERM"
start --hold 1
soon grep -q 'not extended in time' log
soon is_free
end TERM
unset VG_TOOL
vg-tool lvcreate -q -an -l 100%FREE -n rest v 2>/dev/null
start
soon grep -q 'no free space' log
soon is_free
vg-tool lvremove -q v/rest

# A snapshot that is written itself grows too, and goes when it is merged.
has_grown() { [ "$(column s lv_size)" != 4.00m ]; }
soon has_grown
write s 48
is_valid || fail "a snapshot that was written: $(cat log)"
vg-tool lvconvert -q --merge -b v/s
is_merged() { [ "$(devices)" = 'v-o v-o-path' ]; }
soon is_merged

# A pool grows under its writers.
vg-tool lvcreate -q -T -L 8M -V 64M -n t v/p 2>/dev/null
write t 64
equal "the thin volume" "$(column t data_percent)" 100.00
end TERM
vg-tool vgremove -q -y v
