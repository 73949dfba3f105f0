#!/bin/sh
# All cases of node/replace. Each makes its own cluster.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
names() { grep -o "^$1-[a-z0-9]*" "$top/tests/lib/replacements.txt"; }
steps_are "$@" <<END
setup
$(names '[a-z]*' | cut -d - -f 1 | uniq)
END
setup() { requires_root; }
cases() { for name in $(names "$1"); do echo "the case $name" && "$top/tests/node/replace.sh" "$name"; done; }
run_steps cases
