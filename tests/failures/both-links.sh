# Both cables of the domain's host are pulled. It is fenced, and the domain starts on the other one.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
cables cut "$here"
is_off_before_the_start
comes_back "$other"
cables join "$here"
boots "$here"
