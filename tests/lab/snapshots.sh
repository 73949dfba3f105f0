#!/bin/sh
# Snapshots, thin volumes, clones and vg-extender on a real device-mapper. Each step is a script of tests/lab/volumes, which
# runs on the host. What follows a dash is its argument.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
$(printf '%s\n' setup same data guards xfs extender killed-snapshots killed-pools killed-mirrors killed-clustered)
END

setup() {
    hosts_up 1 --no-xen --disk 5G
    more_programs=vg-extender
    give_programs node1
    give_volume_tests node1
    a_cluster node1
}

on_the_host() { on node1 "sh /run/volumes/${1%-*}.sh $(echo "$1" | cut -s -d - -f 2)" || fail "tests/lab/volumes/${1%-*}.sh"; }
run_steps on_the_host
