# Both cables of the domain's host are pulled. It is fenced, and the domain starts on the other one.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
cables cut "$here"
if has_switch; then
    is_off_before_the_start
else
    wait_for 30 stands "up: on $other"
    has_seal "$here" || drops_frames "$here" || fail 'the domain runs twice'
fi
comes_back "$other"
cables join "$here"
# A sealed host resets itself when it learns that it was fenced.
"$LAB" wait "$here" off --timeout 120
boots "$here"
