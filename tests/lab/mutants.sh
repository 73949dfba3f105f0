#!/bin/sh
# The simulation finds each bug of tests/mutants. A step has the mutants of one kind of history.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
$(printf '%s\n' setup cluster years sealing domains)
END

setup() { cd "$top/tests/mutants"; }
finds_mutants() {
    if [ "$1" = cluster ]; then grep -L '^# options' -- *.patch; else grep -lx "# options: --$1" -- *.patch; fi >"$tmp/patches"
    [ -s "$tmp/patches" ] || fail "no mutants for $1"
    sed 's/\.patch$//' "$tmp/patches" | xargs "$top/scripts/mutants"
}
run_steps finds_mutants
