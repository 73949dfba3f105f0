# The other host loses its power. The guest goes on with its own half. If it waited for the aoe driver, it would stand
# still for 12 seconds or more.
# shellcheck shell=sh disable=SC2154,SC2034 # see lib-failures.sh
"$LAB" kill "$other"
only_current "$here"
runs_on 11000
boots "$other"
