#!/bin/sh
# The failures of tests/lab/failures.sh happen to a domain whose volume the host mirrors.
exec "$(dirname -- "$0")/failures.sh" --raid1 "$@"
