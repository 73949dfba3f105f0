#!/bin/sh
# A cluster of 0.4.0 with armed watchdogs is upgraded. Its grace changes only when the witness has followed too.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/released.sh"
released e8e2b07e cluster-join
token=1000
conf 3
sed -i 's|<clusternodes>|<watchdog device="/proc/self/fd/9" timeout="10" quorum_grace="25"/>&|; s/nodeid="3"/& witness="1"/' "$tmp/cluster.conf"
# runs NUMBER FOLDER
runs() {
    start "join$1.log" "$2/cluster-join" --conf "$tmp/$1.conf" --node "$net.$1" --state "$tmp/state$1" \
        --socket "$tmp/$1.sock" --key "$tmp/key" --boot "boot$1" --leftovers "$tmp/none" 9>"$tmp/fed$1"
    echo "$pid" >"$tmp/$1.pid"
}
export CLUSTER_SOCKET="$tmp/1.sock"
has_new() { [ "$(cluster-stat nodes --json | jq -s 'map(select(.version != "0.4.0" and .state == "member")) | length')" = "$1" ]; }
shortens() { sed -n 's/^ *\(cluster-conf show .*quorum_grace.*\)/\1/p' "$top/CHANGELOG.md" | sh -e; }
bound_is() { [ "$(ctl 1 '{"id":1,"op":"fences"}' | jq '.ok.fences.nodes[1].bound')" = "$1" ]; }

for node in 1 2 3; do cp "$tmp/cluster.conf" "$tmp/$node.conf" && runs $node "$old"; done
quorate 1 2 3
for node in 1 2; do clvm-lock take --socket "$tmp/$node.sock" --host "D_guest$node"; done
for node in 1 2 3; do
    fails 1 shortens
    [ $node = 1 ] || grep "upgrade or start.*$net.3" "$tmp/err"
    down $node TERM
    runs $node "$BIN"
    quorate 1 2 3
    wait_for 20 has_new $node
    fails 1 lock 1 -n D_guest2 -- true
done
shortens
wait_for 30 bound_is 19
