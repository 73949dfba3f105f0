#!/bin/sh
# The resyncs of 2 GiB in tests/lab/caches.sh, with Linux 6.1.
# In steps: see tests/lib/steps.sh.
caches=$(dirname -- "$0")/caches.sh
[ $# != 0 ] || set -- busy
[ "$*" = --list ] || LAB_DEBIAN=12 exec "$caches" "$@"
"$caches" --list | grep -E '^(setup|large|busy) '
