#!/bin/sh
# An enrolled domain with a mirror lives through one failure after the other, and loses no record that it has
# acknowledged: tests/lab/failures.sh [--raid1] [STEP...]
#
# Each failure is a file in tests/failures. They share two hosts and a witness. Before and after each one the domain runs on
# $here with a whole mirror, and $other is the second host.
# This is the paper's cluster: AoE, a power switch, and a guest that mirrors two volumes. With --raid1 it is the README's:
# NVMe/TCP, the watchdog, and a volume that the host mirrors, whose legs must be equal after each failure.
# TOKEN is the cluster's token time in milliseconds. With VOTES=2 there is no witness, and failures that need one are
# left out.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/steps.sh"
if [ "${1-}" = --raid1 ]; then
    shift
else
    mirror=md transport=${TRANSPORT:-aoe} fencing=${FENCING:-switch}
fi
steps_are "$@" <<END
setup
$(cd "$top/tests/failures" && grep -LE "^# Needs ($(has_switch || echo 'the power switch|')$(is_raid || echo 'raid1|')nothing)" -- * | sed 's/\.sh$//')
finish
END

setup() {
    cleanup "tail -n 3 $tmp/client $tmp/$(has_switch && echo power || echo witness).log"
    # A third machine is there only to be switched off by mistake.
    if is_among drill-wrong-device "$planned_steps"; then hosts_up 3; else hosts_up 2; fi
    cleanup clues
    a_kept_domain
    [ "$transport" = aoe ] || on "$here" aoe-stat | grep -w nvme || fail 'the other disk is not connected over NVMe/TCP'
}

# happens FAILURE: the name of a file in tests/failures, or the path of another one.
happens() {
    case $1 in */*) file=$1 ;; *) file=$top/tests/failures/$1.sh ;; esac
    [ "$votes" = 3 ] || ! grep -q '^# Needs the witness' "$file" || return 0
    opens_account
    mark
    run_step "$file"
    all_is_whole
    account_agrees
    ! is_raid || legs_are_equal
}

# A guest that was powered off stays off, and each half has every record.
finish() {
    begins_orderly
    in_guest poweroff
    wait_for 60 stands 'stopped'
    # The keeper records that first, then deactivates the volumes, and frees the lock last.
    on "$here" 'clvm-lock -w 60 D_web -- true'
    volumes='m0 m1'
    if is_raid; then
        have_equal_bytes root
        volumes=root
    fi
    on "$here" "vg-tool vgchange -aey vg && for half in $volumes; do
        blockdev --setrw /dev/vg/\$half && mount -t ext4 -o ro /dev/vg/\$half /mnt &&
            records check /mnt/var/records --upto $(acknowledged) && umount /mnt || exit
        done"
    was_orderly
}

run_steps happens
