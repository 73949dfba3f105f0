#!/bin/sh
# `disk_timeouts' in a domain file, with a real guest and a real gate.
exec "$(dirname -- "$0")/failures.sh" "$(dirname -- "$0")/../lib/timeout-failure.sh"
