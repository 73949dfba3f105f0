#!/bin/sh
# The step all_stopped of tests/lab/sealing.sh with Linux 6.1.
LAB_DEBIAN=12 exec "$(dirname -- "$0")/sealing.sh" all_stopped
