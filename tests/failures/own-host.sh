# The domain's host loses its power. The domain starts on the other one, and the mirror heals when the host returns.
# shellcheck shell=sh disable=SC2154,SC2034 # see lib-failures.sh
"$LAB" kill "$here"
comes_back "$other"
only_current "$other"
boots "$here"
is_counted() { ask cluster-stat availability --json | jq '.away.host > 0' | grep -q true; }
wait_for 30 is_counted
