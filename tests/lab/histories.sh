#!/bin/sh
# Ten thousand simulated histories of each kind, which is as many as scripts/mutants may need to find a bug.
# A step is named for its kind and its seeds.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
$(printf '%s\n' setup years-1-10000 sealing-1-5000 sealing-5001-10000 cluster-1-5000 cluster-5001-10000)
$(printf 'domains-%s\n' 1-2000 2001-4000 4001-6000 6001-8000 8001-10000)
END

setup() { [ -n "${LAB_PROGRAMS-}" ] || (cd "$top" && cargo build -q --profile lab --workspace --bin cluster-sim); }
simulates() {
    echo "$1" | {
        IFS=- read -r kind first last
        if [ "$kind" = cluster ]; then set --; else set -- "--$kind"; fi
        "${LAB_PROGRAMS:-$top/target/lab}/cluster-sim" "$@" --first "$first" --histories $((last - first + 1))
    }
}

run_steps simulates
