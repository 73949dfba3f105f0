#!/bin/sh
# The measurements of `scripts/bench migration'. xen-domctl and ssh carry the stream of the same stand-in for xl between
# two network namespaces.
exec 3>&1 >&2
. "$(dirname -- "$0")/../lib/base.sh"
# shellcheck source=../../scripts/bench.d/cluster/package.sh
. "$top/scripts/bench.d/cluster/package.sh"
package sshd openssh-server
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/moving.sh"
xl=$top/tests/lib/mocks/xl
size=1024 runs=3
[ -z "${BENCH_QUICK-}" ] || size=128 runs=1

ssh-keygen -q -t ed25519 -N '' -f "$tmp/ssh-key"
echo "* $(cat "$tmp/ssh-key.pub")" >"$tmp/known"
mkdir -p /run/sshd
start sshd.log ip netns exec "$(ns b)" /usr/sbin/sshd -De -f /dev/null -h "$tmp/ssh-key" -o PidFile=none -o StrictModes=no \
    -o "AuthorizedKeysFile=$tmp/ssh-key.pub"
wait_for 10 grep -q listening "$tmp/sshd.log"

# Each move is held when all memory has arrived, and then fails. So the guest stays on a.
: >"$tmp/b/xl/fail-built"
ln -s /dev/null "$(memory b)"
ours() { at a xen-domctl migrate "$domain" "$(address b)"; }
peer() {
    at a "$xl" migrate -s '' "$domain" "ssh -F none -c aes128-gcm@openssh.com -i $tmp/ssh-key -o BatchMode=yes \
        -o UserKnownHostsFile=$tmp/known $(address b) XL_STATE=$tmp/b/xl $xl migrate-receive"
}
# Clock ticks that the programs which carry the stream have used, on both hosts.
ticks() {
    for process in $(ip netns pids "$(ns a)") $(ip netns pids "$(ns b)"); do cat "/proc/$process/stat" 2>/dev/null || :; done |
        awk '$2 ~ /ssh|xen-domctl/ { sum += $14 + $15 } END { print sum }'
}
# timed ours|peer: adds the stream's seconds and its processor seconds, each for one GiB, to files.
timed() {
    : >"$tmp/b/xl/hold-built"
    before=$(ticks)
    start err "$1"
    between_looks=0.3 wait_for 120 test -e "$tmp/b/xl/at-built"
    jq -n "($(ticks) - $before) / $(getconf CLK_TCK) * 1024 / $size" >>"$tmp/$1.processor"
    jq -n "($(date -r "$tmp/b/xl/at-built" +%s.%N) - $(date -r "$tmp/moving" +%s.%N)) * 1024 / $size" >>"$tmp/$1.time"
    rm "$tmp/b/xl/hold-built"
    wait "$pid" || runs_on a
}
# switched ours|peer: writes the MiB on the wire, and the milliseconds that a packet waits in the switch, to files.
switched() {
    before=$(port bytes)
    rm "$tmp/a/xl/suspended"
    start err "$1"
    jq -n "$(queue_during "$pid") / 125000" >"$tmp/$1.queue"
    wait "$pid" || runs_on a
    [ -e "$tmp/a/xl/suspended" ] || fail "$(cat "$tmp/err")"
    jq -n "($(port bytes) - $before) / 1048576" >"$tmp/$1.wire"
}
median() { jq -s 'sort | .[length / 2 | floor]' "$1"; }
# line CASE FIGURE UNIT GOAL
line() {
    awk -v name="$1" -v ours="$(median "$tmp/ours.$2")" -v peer="$(median "$tmp/peer.$2")" -v unit="$3" -v goal="$4" 'BEGIN {
        ratio = peer / (ours ? ours : 0.01)
        printf "migration, %s\t%.2f %s\t%.2f %s\t%.2f\t%s\t%s\n", name, ours, unit, peer, unit, ratio, goal, (ratio >= goal ? "ok" : "short") }' >&3
}

head -c ${size}M /dev/urandom >"$(memory a)"
sync "$(memory a)"
for _ in $(seq $runs); do
    timed ours
    timed peer
done
line 'stream of random bytes' time s/GiB 2
line 'processor time of that stream' processor s/GiB 1

a_switch 1gbit 2m
truncate -s $((size / 2))M "$(memory a)"
switched ours
switched peer
line 'delay of other packets on 1 Gbit/s' queue ms 1
[ -z "${BENCH_QUICK-}" ] || exit 0

# The memory of the lab's stock Debian at its login prompt.
system=$("$top/tests/lab/image/extra" system)
if [ ! -e "$system/booted" ]; then
    start console qemu-system-x86_64 -nodefaults -display none -serial stdio -m 1G -machine memory-backend=ram \
        -object "memory-backend-file,id=ram,size=1G,share=on,mem-path=$tmp/booted" -kernel "$system/vmlinux" \
        -initrd "$system/initrd" -drive "file=$system/system.img,format=raw,if=virtio,snapshot=on" \
        -append 'root=/dev/vda console=ttyS0 quiet systemd.default_device_timeout_sec=900 systemd.default_timeout_start_sec=900'
    between_looks=1 wait_for 300 grep -q login: "$tmp/console"
    end "$pid"
    mv "$tmp/booted" "$system/booted.new"
    mv "$system/booted.new" "$system/booted"
fi
ln -sf "$system/booted" "$(memory a)"
switched ours
switched peer
line 'bytes on the wire for a booted Debian of 1 GiB' wire MiB 3
