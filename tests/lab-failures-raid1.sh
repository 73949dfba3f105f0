#!/bin/sh
# The failures of lab-failures.sh happen to a domain whose volume the host mirrors.
exec "$(dirname -- "$0")/lab-failures.sh" --raid1 "$@"
