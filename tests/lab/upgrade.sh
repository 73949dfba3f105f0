#!/bin/sh
# The daemon of the released version and this one form one cluster, and a host goes from one to the other with its log.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
released=b025e36
old=${FIVENINES_CACHE:-$HOME/.cache/fivenines}/released-$released
[ -d "$old" ] || {
    git -C "$top" cat-file -e "$released" || skip "needs the commit $released"
    mkdir "$tmp/source" "$tmp/built"
    git -C "$top" archive "$released" | tar -C "$tmp/source" -x
    CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 cargo build -q --locked --manifest-path "$tmp/source/Cargo.toml" \
        --target-dir "$tmp/target" --bin cluster-join --bin clvm-lock
    mv "$tmp/target/debug/cluster-join" "$tmp/target/debug/clvm-lock" "$tmp/built/"
    mkdir -p "${old%/*}"
    mv "$tmp/built" "$old"
}
is_whole() { stat "$1" | grep -q '^well     yes'; }

conf 3
for node in 1 2 3; do
    cp "$tmp/cluster.conf" "$tmp/$node.conf"
    join "$node" env PATH="$old"
done
wait_for 20 is_whole 1
"$old/clvm-lock" take --socket "$tmp/3.sock" --host D_web
for node in 1 2 3; do
    echo "node $node gets this version"
    down "$node" TERM
    join "$node"
    for seen in 1 2 3; do wait_for 20 is_whole "$seen"; done
    fails 1 lock 1 -n D_web -- true
    "$old/clvm-lock" --socket "$tmp/$node.sock" -w 20 turn -- true
    sed "s/config_version=\"[0-9]*\"/config_version=\"$((node + 1))\"/" "$tmp/cluster.conf" | cluster-conf --socket "$tmp/$node.sock" update -
done
clvm-lock drop --socket "$tmp/3.sock" --host D_web
lock 1 -n D_web -- true
