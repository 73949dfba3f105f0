#!/bin/sh
# The step all_stopped of tests/lab/sealing.sh with Linux 6.1.
# In steps: see tests/lib/steps.sh.
sealing=$(dirname -- "$0")/sealing.sh
[ $# != 0 ] || set -- all_stopped
[ "$*" = --list ] || LAB_DEBIAN=12 exec "$sealing" "$@"
"$sealing" --list | grep -E '^(setup|all_stopped) '
