# The domain moves while it writes. Its volumes are active on one host at a time.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
begins_orderly
on "$here" "xen-domctl migrate web $other"
was_orderly
runs_on 60000
equal 'devices on the host that it has left' 'No devices found' "$(on "$here" 'dmsetup ls')"
! is_raid || on "$other" 'dmsetup status vg-root-real' | grep -q 'raid1 2 AA' || fail "$(on "$other" 'dmsetup status')"
in_guest 'cat /sys/block/xvda1/queue/write_cache' | grep -q 'write back' || fail 'the guest sends no flushes'
