#!/bin/sh
# The commands for snapshots, thin volumes, clones and mirrors, killed at each of their steps: tests/volumes/killed.sh.
exec "$(dirname -- "$0")/lab-snapshots.sh" killed
