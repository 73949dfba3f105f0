#!/bin/sh
# The further cases of cluster/stall. Each makes its own cluster.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
follower
leader-of-two
follower-of-two
without-end
held-up
END
setup() { requires_root; }
a_case() { CASE=$1 "$top/tests/cluster/stall.sh"; }
run_steps a_case
