# The guest reboots while its other half is silent and there is no majority. It acknowledges nothing until the loss is
# recorded.
# Needs the witness.
# shellcheck shell=sh disable=SC2154,SC2034 # see lib-failures.sh
end "$witness"
"$LAB" kill "$other"
waits_at_gate "$here" "$(half "$other")"
mark
old=$(on "$here" 'xl domid web')
on "$here" 'xl sysrq web b'
await "$here" 60 "[ \$(xl domid web) -gt $old ] && xl list $((old + 1)) | awk 'END { exit \$NF < 4 }'"
equal 'records without a majority' "$(reports)" "$marked_line"
witness_starts
comes_back "$here"
are_current "$(half "$here")" || fail 'the guest runs alone, and that is not recorded'
boots "$other"
