#!/bin/sh
# tests/lab/guard.sh with Linux 6.1.
LAB_DEBIAN=12 exec "$(dirname -- "$0")/guard.sh"
