#!/bin/sh
# The commands for snapshots, thin volumes, clones and mirrors, killed at each of their steps: tests/lab/volumes/killed.sh.
exec "$(dirname -- "$0")/snapshots.sh" killed
