#!/bin/sh
# `xen-domctl receive` may be started before its host has booted, and ends with the terminal that it was started from,
# unless nohup(1) keeps it.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
requires python3 nohup
guest web '' 'phy:/dev/vg/spare,xvda,w'
at a xen-domctl create "$tmp/web.cfg"

# receiving LOG: a daemon with that log is ready.
receiving() { wait_for 30 grep -q 'receiving domains on' "$tmp/$1"; }
# late SOCKET [OPTION...]: start one on host b; stop_late ends it, and wants exit status 0.
late() {
    socket=$1
    shift
    # shellcheck disable=SC2016 # expanded by that sh
    start late.log at b sh -c 'echo $$ >"$0"; exec "$@"' "$tmp/late.pid" \
        env CLUSTER_SOCKET="$socket" xen-domctl receive "$@"
    late=$pid
    cleanup "end \"\$(cat '$tmp/late.pid')\""
}
stop_late() {
    kill "$(cat "$tmp/late.pid")"
    wait "$late" || fail 'told to end, it exited with an error'
}

echo 'it waits for cluster-join and for its address'
late "$tmp/late.sock" --listen 10.77.0.9
wait_for 30 grep -q 'waiting: .*late.sock: is cluster-join running?' "$tmp/late.log"
ln -s "$tmp/b/join.sock" "$tmp/late.sock"
wait_for 30 grep -q 'waiting: no interface has the address 10.77.0.9 yet' "$tmp/late.log"
ip -n "$(ns b)" addr add 10.77.0.9/24 dev eth1
receiving late.log
equal 'lines about waiting' "$(grep -c waiting: "$tmp/late.log")" 2

echo 'a trial of its port is not logged, but a broken greeting is'
for words in '' x; do in_ns b bash -c "printf '$words' >/dev/tcp/10.77.0.9/8002"; done
wait_for 10 grep -q '10\.77\.0\.[29]:[0-9]*: ' "$tmp/late.log"
stop_late
equal 'lines about callers' "$(grep -c '10\.77\.0\.[29]:[0-9]*: ' "$tmp/late.log")" 1

echo 'a signal ends it while it waits; a wrong key ends it at once'
late "$tmp/no.sock"
wait_for 30 grep -q waiting: "$tmp/late.log"
stop_late
fails 2 at b xen-domctl receive --key "$tmp/no.key"
says 'no.key: No such file'

echo 'what an earlier daemon left is judged once the cluster has a majority'
mkdir -p "$tmp/b/run"
sed 's/web/left/' "$tmp/a/run/web.cfg" >"$tmp/b/run/left.cfg"
echo "70 --p--- $(sed -n 's/^uuid = "\(.*\)"/\1/p' "$tmp/b/run/left.cfg")" >"$tmp/b/xl/domains/left--incoming"
inquorate() { ! quorate b; }
ip -n "$(ns b)" link set eth1 down
wait_for 30 inquorate
late "$tmp/b/join.sock" --listen 127.0.0.1
receiving late.log
grep -q 'cannot clean up after earlier migrations until the cluster answers' "$tmp/late.log" || fail "$(cat "$tmp/late.log")"
[ -e "$tmp/b/xl/domains/left--incoming" ] || fail 'a copy was destroyed that may have been given its lock'
ip -n "$(ns b)" link set eth1 up
wait_for 60 test ! -e "$tmp/b/run/left.cfg"
[ ! -e "$tmp/b/xl/domains/left--incoming" ] || fail 'the copy is still there'
stop_late

# in_terminal LOG COMMAND...: run it in a terminal of its own, until $tmp/close is there; $pid is its process.
in_terminal() {
    rm -f "$tmp/close" "$tmp/pid"
    log=$tmp/$1
    shift
    at b python3 -c 'import os, pty, sys, time
folder, log, *command = sys.argv[1:]
pid, terminal = pty.fork()
if pid == 0:
    out = os.open(log, os.O_WRONLY | os.O_CREAT)
    os.dup2(out, 1)
    os.dup2(out, 2)
    os.execvp(command[0], command)
with open(folder + "/pid", "w") as file:
    file.write(str(pid) + "\n")
while not os.path.exists(folder + "/close"):
    time.sleep(0.02)' "$tmp" "$log" "$@" </dev/null &
    terminal=$!
    cleanup "end $terminal"
    wait_for 10 test -s "$tmp/pid"
    pid=$(cat "$tmp/pid")
    cleanup "end $pid"
}
close_terminal() {
    touch "$tmp/close"
    wait "$terminal"
}
gone() { ! running "$pid"; }

echo 'it ends with its terminal'
in_terminal terminal.log xen-domctl receive
receiving terminal.log
close_terminal
wait_for 30 gone

echo 'under nohup it goes on, and receives, although a crowd without the key keeps its connections open'
in_terminal nohup.log nohup xen-domctl receive
receiving nohup.log
close_terminal
receiver=$pid
ip -n "$(ns a)" addr add 10.77.0.77/24 dev eth1
start crowd.log ip netns exec "$(ns a)" python3 "$top/tests/lib/python/crowd.py" 10.77.0.77 10.77.0.2 8002 100
wait_for 20 grep -q 'come again' "$tmp/crowd.log"
at a xen-domctl migrate web 10.77.0.2
running "$receiver" || fail 'it has ended'

echo 'so does a migration that nohup started'
start_receive a
: >"$tmp/b/xl/hold-stream"
in_terminal migrate.log nohup xen-domctl migrate web 10.77.0.1
wait_for 30 test -e "$tmp/b/xl/at-stream"
close_terminal
rm "$tmp/b/xl/hold-stream"
wait_for 60 grep -q 'web: runs on 10.77.0.1 now' "$tmp/migrate.log"

echo 'nor does the crowd keep it from ending'
pid=$receiver
kill "$pid"
wait_for 1 gone
