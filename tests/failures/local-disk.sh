# The disk of the domain's host fails, and later the host. The other half has everything.
# shellcheck shell=sh disable=SC2154,SC2034 # see lib-failures.sh
"$LAB" break "$here" vdc
only_current "$other"
runs_on
mark
"$LAB" kill "$here"
comes_back "$other"
boots "$here"
