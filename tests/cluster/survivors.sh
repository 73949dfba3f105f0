#!/bin/sh
# A program that outlives the daemon that gave it a lock keeps the lock until it is certainly gone, however long it
# stands still.
# Slow.
# shellcheck disable=SC2016 # variables for the commands under the lock
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires python3

conf 3
boot=b
for number in 1 2 3; do join "$number"; done
quorate 1 2 3
three() { [ "$(stat 1 | grep -c ' member ')" = 3 ]; }
wait_for 30 three

# The holder of the lock `data' writes under this flock, and notices if somebody else writes at the same time.
cat >"$tmp/write" <<'SH'
#!/bin/sh
exec 8>>"$1/storage"
flock -n 8 || { echo "$2" >>"$1/overlap"; exit 1; }
echo "$2" >>"$1/writers"
[ "$2" = next ] || while :; do sleep 0.1; done
SH
chmod +x "$tmp/write"
writes() { grep -q "$1" "$tmp/writers" 2>/dev/null; }
# next WHO: another host gets the lock, and WHO does not write any more.
next() {
    lock 1 -w 60 data -- "$tmp/write" "$tmp" next || fail "after $1: $(cat "$tmp/join2.log")"
    [ ! -e "$tmp/overlap" ] || fail "two hosts wrote at once after $1"
    grep -q 'its cluster lock is lost: killed' "$tmp/join2.log" || fail "$(cat "$tmp/join2.log")"
    wait_for 30 three
}

# Who must be left alone: programs under locks of the same generations that another cluster on this machine gave, and
# what a command left running when it ended by itself.
bystanders=$(lock 2 data -- sh -c 'setsid sleep 1000 >/dev/null 2>&1 & echo $!')
cleanup "kill $bystanders"
for generation in $(seq 20); do
    start bystander.log env CLUSTER_LOCK_GENERATION="$generation" CLUSTER_LOCK_CONNECTION="$generation" sleep 1000
    bystanders="$bystanders $pid"
done

# clvm-lock stands still, and its command goes on writing.
start still.log clvm-lock --socket "$tmp/2.sock" data -- "$tmp/write" "$tmp" still
still=$pid
wait_for 20 writes still
kill -STOP "$still"
down 2
join 2
# Meanwhile this host is a member that says what it waits for.
stat 2 >"$tmp/out" 2>&1 && fail 'all is well although a program acts on a lost lock'
grep -q "still uses locks of a former run" "$tmp/out" || fail "$(cat "$tmp/out")"
# The daemon knows the process after its first look at all of them.
is_named() { stat 2 | grep "# on $net.2: ps -f .*$still"; }
wait_for 10 is_named
clvm-lock list --socket "$tmp/1.sock" | grep -q "which outlived cluster-join" || fail "$(clvm-lock list --socket "$tmp/1.sock")"
next 'a client that stood still'

# A program that speaks the protocol itself and does not look at its connection.
cat >"$tmp/own" <<'PYTHON'
import os, socket, subprocess, sys
client = socket.socket(socket.AF_UNIX)
client.connect(sys.argv[1])
client.sendall(b'{"id":1,"op":"lock","resource":"data","mode":"EX"}\n')
assert b'granted' in client.recv(4096)
subprocess.run([sys.argv[2] + "/write", sys.argv[2], "own"])
PYTHON
start own.log python3 "$tmp/own" "$tmp/2.sock" "$tmp"
wait_for 20 writes own
down 2
join 2
next "a program that does not look at its connection"

# A process that the command started in the background, when clvm-lock and the command themselves are gone.
start started.log clvm-lock --socket "$tmp/2.sock" data -- \
    sh -c 'setsid "$0" "$1" started & while :; do sleep 1; done' "$tmp/write" "$tmp"
started=$pid
wait_for 20 writes started
kill -STOP "$(daemon 2)"
kill -KILL "$started"
down 2
join 2
next 'what a command had started'

# The same while the daemon lives. Without clvm-lock, only the daemon knows of the process that is left.
start killed.log clvm-lock --socket "$tmp/2.sock" data -- \
    sh -c 'setsid "$0" "$1" killed & while :; do sleep 1; done' "$tmp/write" "$tmp"
killed=$pid
wait_for 20 writes killed
kill -KILL "$killed"
next 'what the command of a killed clvm-lock had started'

# Well-behaved clients cost a start nothing: the daemon serves again at once.
start well.log clvm-lock --socket "$tmp/2.sock" other -- sleep 1000
wait_for 20 sh -c "clvm-lock list --socket '$tmp/1.sock' other"
down 2 TERM
before=$(date +%s%N)
join 2
quorate 2
echo "with a client that ends by itself: $((($(date +%s%N) - before) / 1000000)) ms"

for bystander in $bystanders; do kill -0 "$bystander" || fail "killed as well: process $bystander"; done
