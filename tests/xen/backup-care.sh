#!/bin/sh
# The verification reads what a new machine would read, and the care of the repository gives way to a restore.
# Slow.
# shellcheck disable=SC2016 # for restic's shell
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
a_repository
mebibytes=16 a_guest web vg/web
night web
is_unchecked() { edit xen/repository 'del(.checked) | .pruned = 0'; }
