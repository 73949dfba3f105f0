#!/bin/sh
# `disk_timeouts' in a domain file, with a real guest and a real gate.
exec "$(dirname -- "$0")/lab-failures.sh" "$(dirname -- "$0")/xen/timeout.sh"
