# Both cables of the domain's host are pulled. It is fenced, and the domain starts on the other one.
# shellcheck shell=sh disable=SC2154,SC2034 # see lib-failures.sh
cables cut "$here"
comes_back "$other"
"$LAB" wait "$here" off --timeout 1 || fail 'the domain runs twice'
cables join "$here"
boots "$here"
