#!/bin/sh
# The whole chain on two real Xen hosts: scripts/demo, whose every step must hold.
. "$(dirname -- "$0")/../lib/base.sh"
requires_root

LAB_DIR=$tmp/lab
export LAB_DIR
"$top/scripts/demo" >"$tmp/demo" 2>&1 || {
    ended=$?
    cat "$tmp/demo"
    fail "scripts/demo ended with status $ended"
}
cat "$tmp/demo"
held=$(grep -cE ' ok( \(.*\))?$' "$tmp/demo")
equal "steps that have worked, the total included" "$held" 11
grep -qE 'pause [0-9.]+ s' "$tmp/demo" || fail "no pause was measured"
grep -qE 'writes after [0-9.]+ s' "$tmp/demo" || fail "the domain did not come back"
