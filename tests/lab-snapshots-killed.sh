#!/bin/sh
# The commands for snapshots, thin volumes and clones, killed at each of their steps: tests/volumes/killed.sh.
exec "$(dirname -- "$0")/lab-snapshots.sh" killed
