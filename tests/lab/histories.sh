#!/bin/sh
# Ten thousand simulated histories of each kind, which is as many as scripts/mutants may need to find a bug.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
$(printf '%s\n' setup years sealing cluster domains more_domains)
END

setup() { [ -n "${LAB_PROGRAMS-}" ] || (cd "$top" && cargo build -q --profile lab --workspace --bin cluster-sim); }
simulates() { "${LAB_PROGRAMS:-$top/target/lab}/cluster-sim" "$@"; }

years() { simulates --years --first 1 --histories 10000; }
sealing() { simulates --sealing --first 1 --histories 10000; }
cluster() { simulates --first 1 --histories 10000; }
# These take longest.
domains() { simulates --domains --first 1 --histories 5000; }
more_domains() { simulates --domains --first 5001 --histories 5000; }

run_steps
