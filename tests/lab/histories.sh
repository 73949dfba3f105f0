#!/bin/sh
# Ten thousand simulated histories of each kind, which is as many as scripts/mutants may need to find a bug.
. "$(dirname -- "$0")/../lib/base.sh"
"$top/scripts/soak" 10000
