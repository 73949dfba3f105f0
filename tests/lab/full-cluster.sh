#!/bin/sh
# xen/full-cluster with all 600 guests running, and the optimised programs.
top=$(cd "$(dirname -- "$0")/../.." && pwd)
[ -n "${LAB_PROGRAMS-}" ] || (cd "$top" && cargo build -q --profile lab --workspace --exclude cluster-sim --bins) || exit
BIN=${LAB_PROGRAMS:-$top/target/lab} RUNNING=600 exec "$top/tests/xen/full-cluster.sh"
