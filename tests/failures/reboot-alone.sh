# The guest reboots while its other half is silent and there is no majority. It acknowledges nothing until the loss is
# recorded.
# Needs the witness.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
end "$witness"
"$LAB" kill "$other"
waits_at_gate "$here" "$(half "$other")"
mark
old=$(on "$here" 'xl domid web')
on "$here" 'xl sysrq web b'
# The new guest has read from a disk, and waits for the other one.
await "$here" 60 "grep -qvx 0 /sys/bus/xen-backend/devices/vbd-$((old + 1))-*/statistics/rd_req"
equal 'records without a majority' "$(reports)" "$marked_line"
witness_starts
comes_back "$here"
are_current "$(half "$here")" || fail 'the guest runs alone, and that is not recorded'
boots "$other"
