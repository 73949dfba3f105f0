#!/bin/sh
# A path between two nodes is broken in one direction, for large packets, or altogether. This costs no healthy
# host: no host is fenced for it, and every node is served.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/spaces.sh"
requires nft python3

# drops NODE [RULE...]: its firewall drops what comes in and fits; without a rule, nothing.
drops() {
    at=$1
    shift
    in_ns "node$at" nft 'flush ruleset; add table inet test; add chain inet test in { type filter hook input priority 0; }'
    [ $# = 0 ] || in_ns "node$at" nft add rule inet test in "$@" drop
}
# ask NODE EXPRESSION, sees NODE EXPRESSION: of its status `s', once or until it is true.
ask() { python3 "$top/tests/lib/python/ask.py" "$tmp/$1.sock" "$2"; }
sees() { python3 "$top/tests/lib/python/ask.py" "$tmp/$1.sock" "$2" 80 >"$tmp/seen" || fail "node $1: never $2: $(cat "$tmp/seen")"; }
members='[(m["id"], m["incarnation"]) for m in s["members"] if m["state"] == "member"]'
# says NODE TEXT: waits until the notes in its status have that text.
says() { sees "$1" "any('$2' in n['what'] for n in s.get('notes', []))"; }
nobody_was_fenced() { equal 'switched off' "$(cat "$tmp/room/log")" ''; }
# served NODE: it is granted what it asks for.
served() { lock "$1" -w 60 "served$1" -- true || fail "node $1 is granted nothing: $(stat "$1")"; }

spaces 3
# What is split for the wire only after a firewall has seen it would all be large.
for number in 1 2 3; do ip -n "$(ns "node$number")" link set eth1 gso_max_segs 1; done
fence_conf 3
for number in 1 2 3; do power "$number"; done
quorate 1 2 3
wait_for 20 members 1 3
lead=$(leader 1)
host=$((lead % 3 + 1))
third=$((host % 3 + 1))
sticky "$host" D_web
before=$(ask "$lead" "(s['term'], $members)")

echo 'nothing gets in to the port of a node, and it goes on over the connections that it opened'
drops "$host" tcp dport "$port"
says "$lead" "no connection opens from here to $net.$host"
served "$host"
equal 'members when a port is closed' "$(ask "$lead" "(s['term'], $members)")" "$before"
nobody_was_fenced

echo 'large packets get lost on the way to a node, and it is told all there is'
drops "$host" meta length gt 600
large=$(head -c 6000 /dev/zero | tr '\0' x)
ctl "$lead" "{\"id\":1,\"op\":\"put\",\"key\":\"large\",\"value\":\"$large\"}" | grep -q '"ok"' || fail 'no key is stored'
entry=$(ask "$lead" 's["applied"]')
sees "$host" "s['applied'] >= $entry"
served "$host"
equal 'members when large packets get lost' "$(ask "$lead" "(s['term'], $members)")" "$before"
nobody_was_fenced

echo 'a firewall takes no new connections, and the daemon behind it starts again'
drops "$host" ct state new ip saddr "$net.0/24"
down "$host" TERM
again "$host"
sees "$lead" "any(m['id'] == $host and m['incarnation'] == 2 and m['state'] == 'member' for m in s['members'])"
served "$host"
nobody_was_fenced

echo 'the leader and a host do not reach each other, and the third node reaches both'
drops "$host"
sees "$lead" "not s.get('notes')"
drops "$host" ip saddr "$net.$lead"
drops "$lead" ip saddr "$net.$host"
sees "$host" "s.get('leader') == '$net.$third'"
served "$host"
served "$lead"
says "$third" 'do not hear each other'
equal 'members when a path is broken' "$(ask "$third" "len($members)")" 3
nobody_was_fenced

echo 'then the leader loses another path, and the one that hears both leads'
drops "$lead"
drops "$host"
sees "$third" "not s.get('notes')"
drops "$third" ip saddr "$net.$host"
drops "$host" ip saddr "$net.$third"
sees "$host" "s.get('leader') == '$net.$lead'"
served "$host"
served "$third"
nobody_was_fenced

echo 'a host that nobody hears is fenced'
cut "$host"
wait_for 20 switched "$host" 1
free "$lead" D_web || wait_for 20 free "$lead" D_web

echo 'of a pair one starts again, and the firewall of the other takes no new connections'
for number in 1 2 3; do down "$number" 2>/dev/null || :; drops "$number"; done
mend "$host"
rm -rf "$tmp"/state* "$tmp"/*.sock*
: >"$tmp/room/log"
fence_conf 2 'two_node="1" expected_votes="1"'
power 1
power 2
quorate 1 2
wait_for 20 members 1 2
sticky 1 D_a
sticky 2 D_b
drops 2 ct state new ip saddr "$net.0/24"
served 1
down 1 TERM
again 1
sees 2 "any(m['id'] == 1 and m['incarnation'] == 2 and m['state'] == 'member' for m in s['members'])"
served 1
served 2
nobody_was_fenced
