# The other host is switched off as planned. The guest does not stand still; the limit is for slow machines.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
ask xen-domctl maintenance "$other" on
wait_for 30 ask xen-domctl maintenance "$other"
are_current "$(half "$here")" || fail 'its half still counts'
await "$here" 30 "! dmsetup table $(half "$other" | tr / -) | grep -q queue_if_no_path"
on "$other" 'cluster-leave --wait'
"$LAB" kill "$other"
runs_on 5000
boots "$other"
wait_for 60 all_joined
ask xen-domctl maintenance "$other" off
