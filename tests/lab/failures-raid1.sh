#!/bin/sh
# The failures of tests/lab/failures.sh happen to the README's cluster: NVMe/TCP, raid1, a witness and the watchdog.
# In steps: see tests/lib/steps.sh.
exec "$(dirname -- "$0")/failures.sh" --raid1 "$@"
