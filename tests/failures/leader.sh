# The host that leads the cluster loses its power, and the domain with it. The domain boots with Debian's own initramfs,
# which must not wait for the missing half.
# shellcheck shell=sh disable=SC2154,SC2034,SC2016 # see tests/lib/failures.sh
leads() { [ "$(ask cluster-stat --json | jq -r .leader)" = "$1" ]; }
hands_over() { leads "$here" || { on "$other" 'kill $(cat /run/cluster-join.pid)' && wait_for 10 leads "$here"; }; }
hands_over
wait_for 30 all_joined
enroll debian
loses_power_and_is_fenced "$here"
comes_back "$other"
in_guest 'ls /run' | grep -q initramfs || fail "this is not Debian's initramfs"
if ! is_raid; then
    # Debian's script gives a missing half up after 20 seconds.
    waited=$(in_guest dmesg | awk -F '[][]' '/blkfront: xvd/ { disk = $2 } /md0: active/ { printf "%d", ($2 - disk) * 1000 }')
    measured 'from its disk to its mirror' "$waited"
    [ "$waited" -lt 15000 ] || fail 'the guest has waited for the missing half'
fi
boots "$here"
all_is_whole
enroll
