#!/bin/sh
# A target ends with the terminal from which it was started, as vblade does, unless nohup keeps it. If
# somebody sends it a SIGHUP, it looks at its disk again. ORIGINAL=1 runs those checks on Debian's vblade that
# hold for it.
. "$(dirname -- "$0")/../lib/base.sh"
requires_root
requires python3 bash
target=$BIN/aoe-vblade
[ -z "${ORIGINAL-}" ] || { target=vblade && requires vblade; }
netns target
netns client
veth target client
truncate -s 1M "$tmp/disk"

# in_terminal SHELL LINE [THEN]: types a line into a shell in a terminal of its own. The line starts the
# target, whose process is $pid. THEN is typed when the target serves. The terminal is closed when $tmp/close
# is there.
in_terminal() {
    rm -f "$tmp/line" "$tmp/log" "$tmp/close"
    ip netns exec "$(ns target)" python3 -c 'import os, pty, select, sys, time
shell, line, then, folder = sys.argv[1:]
pid, terminal = pty.fork()
if pid == 0:
    os.execvp(shell.split()[0], shell.split())
os.write(terminal, line.encode() + b"\n")
while not os.path.exists(folder + "/close"):
    if then and os.path.exists(folder + "/line") and os.path.getsize(folder + "/line"):
        os.write(terminal, then.encode() + b"\n")
        then = ""
    if select.select([terminal], [], [], 0.05)[0]:
        try:
            os.read(terminal, 4096)
        except OSError:
            break
os.close(terminal)
os.waitpid(pid, 0)' "$1" "$2" "${3-}" "$tmp" </dev/null &
    terminal=$!
    cleanup "end $terminal"
    wait_for 10 test -s "$tmp/line"
    pid=$(sed -n '1s/^pid \([0-9]*\): .*/\1/p' "$tmp/line")
    cleanup "end '$pid'"
}
closed() {
    touch "$tmp/close"
    wait "$terminal" || :
}
gone() { ! running "$pid"; }
bash="bash --norc --noprofile -i"
run="$target 7 3 eth1 $tmp/disk >$tmp/line 2>$tmp/log"

for line in "$run &" "$run"; do
    in_terminal "$bash" "$line"
    closed
    wait_for 10 gone
done

# With nohup the target stays, and a SIGHUP makes it look at its disk as usual.
in_terminal "$bash" "nohup $run &"
closed
if [ -z "${ORIGINAL-}" ]; then
    truncate -s 2M "$tmp/disk"
    kill -HUP "$pid"
    wait_for 10 grep -q "e7.3: the disk now has 4096 sectors" "$tmp/log"
fi
running "$pid" || fail "ended in spite of nohup: $(cat "$tmp/log")"
end "$pid"
[ -z "${ORIGINAL-}" ] || exit 0

# A SIGHUP from the shell's own kill counts as sent by somebody.
truncate -s 1M "$tmp/disk"
in_terminal "$bash" "$run &" "truncate -s 3M $tmp/disk; kill -HUP %1"
wait_for 10 grep -q "e7.3: the disk now has 6144 sectors" "$tmp/log"
running "$pid" || fail "ended by kill -HUP: $(cat "$tmp/log")"
closed
wait_for 10 gone
grep -q "exiting, because the terminal was closed" "$tmp/log" || fail "$(cat "$tmp/log")"

# A login shell with huponexit ends its jobs when it exits. The terminal is still there at that moment.
in_terminal "$bash -l" "shopt -s huponexit; $run &" "exit"
wait_for 10 gone
closed

# A target that lost its terminal without a signal goes on, and still takes a SIGHUP.
truncate -s 1M "$tmp/disk"
in_terminal "$bash" "$run & disown"
closed
truncate -s 2M "$tmp/disk"
kill -HUP "$pid"
wait_for 10 grep -q "e7.3: the disk now has 4096 sectors" "$tmp/log"
end "$pid"
