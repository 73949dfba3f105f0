# The public cable of the domain's host is pulled. The domain moves live to the host that its client can reach.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
"$LAB" cut "$here" eth0
wait_for 90 stands "up: on $other"
runs_on
"$LAB" join "$here" eth0
