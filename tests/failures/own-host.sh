# The domain's host loses its power. The domain starts on the other one, and the mirror heals when the host returns.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
away() { ask cluster-stat availability --json | jq '.away.host + 0'; }
before=$(away)
loses_power_and_is_fenced "$here"
comes_back "$other"
are_current "$(half "$other")" || fail 'the guest runs alone, and that is not recorded'
on "$other" "dmesg | grep -q '$here was fenced, and is denied'" || fail 'the dead host is not denied'
ask xen-domctl history web | grep "$other .*after the loss of its host"
boots "$here"
is_counted() { [ "$(away)" -gt "$before" ]; }
wait_for 30 is_counted
