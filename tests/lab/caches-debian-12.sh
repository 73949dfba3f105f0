#!/bin/sh
# tests/lab/caches.sh with Linux 6.1.
# In steps: see tests/lib/steps.sh.
LAB_DEBIAN=12 exec "$(dirname -- "$0")/caches.sh" "$@"
