#!/bin/sh
# The disk with one node's state is full. The daemon goes on in the space that it has reserved, for as long as
# it likes, and says what to do. Without that space it waits for some, and its host stays a member.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
requires python3
private_mounts

# locks NODE COUNT: takes and frees a lock COUNT times over one connection.
locks() {
    python3 - "$tmp/$1.sock" "$2" <<'PYTHON'
import json, socket, sys
client = socket.socket(socket.AF_UNIX)
client.connect(sys.argv[1])
reader = client.makefile()
for number in range(int(sys.argv[2])):
    for call in ({"op": "lock", "resource": "r", "mode": "EX", "note": "n" * 200}, {"op": "unlock", "resource": "r"}):
        client.sendall((json.dumps({"id": number + 1, **call}) + "\n").encode())
        assert "ok" in json.loads(reader.readline())
PYTHON
}
fill() { dd if=/dev/zero of="$tmp/state3/messages" bs=4k 2>/dev/null || :; }
here() { cluster-stat --socket "$tmp/1.sock" | grep -q "$net.3 .* member "; }
newest() { find "$tmp/state3" -name 'log-*' | sort | tail -n 1; }

conf 3
mkdir "$tmp/state3"
cleanup "umount '$tmp/state3'"
mount -t tmpfs -o size=2m tmpfs "$tmp/state3" || skip 'cannot mount a small file system'
for number in 1 2 3; do join "$number"; done
quorate 1 2 3
wait_for 20 here
fill
before=$(newest)
locks 1 1500
quorate 3
[ "$(newest)" != "$before" ] || fail 'the log was not rewritten on a full disk'
! grep -q 'No space left' "$tmp/join3.log" || fail "$(cat "$tmp/join3.log")"
wait_for 20 sh -c "cluster-stat --socket '$tmp/3.sock' | grep -q 'is nearly full.*has reserved space'"
# The daemon also starts on a full disk.
down 3
join 3
quorate 3
lock 3 -w 60 full -- true || fail "no lock on a node whose disk is full: $(stat 3)"

# Somebody removes the space that the daemon has reserved.
rm "$tmp"/state3/next-*
fill
locks 1 1500
wait_for 20 grep -q 'state3/.*No space left.*this node does not vote until its log can be written' "$tmp/join3.log"
kill -0 "$(daemon 3)" || fail 'ended on a full disk'
lock 1 -w 60 without-three -- true || fail "the others do not go on: $(stat 1)"
# Longer than a node may be silent.
sleep 3
here || fail "lost, only since its disk is full: $(stat 1)"
cluster-stat --socket "$tmp/3.sock" >"$tmp/out" || :
grep -q 'du -xah ' "$tmp/out" || fail "$(cat "$tmp/out")"
rm "$tmp/state3/messages"
wait_for 20 grep -q 'state3: can be written again' "$tmp/join3.log"
lock 3 -w 60 with-three -- true || fail "no lock on the node that had no space: $(stat 3)"
