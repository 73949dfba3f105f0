# The mirror drops the other half by itself. While it fills that half again, the domain's host dies. The domain waits for
# that host.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
if is_raid; then
    # The kernel copies one kilobyte a second, until the host boots again.
    on "$here" "echo 1 | tee /proc/sys/dev/raid/speed_limit_min >/proc/sys/dev/raid/speed_limit_max"
    gate=$(half "$other" | tr / -)
    on "$here" "dmsetup message $gate 0 fail_if_no_path && dmsetup message $gate 0 fail_path /dev/mapper/$gate-path"
    only_current "$here"
    is_filling() { on "$here" 'dmsetup status vg-root-real' | grep -qE ' (Aa|aA) .* recover'; }
else
    disk=/dev/xvda${other#node}
    in_guest "mdadm /dev/md0 --fail $disk"
    only_current "$here"
    # md stops at sync_max.
    in_guest "mdadm /dev/md0 --remove $disk; echo 32768 >/sys/block/md0/md/sync_max; mdadm /dev/md0 --re-add $disk"
    is_filling() { in_guest 'cat /proc/mdstat' | grep -q recovery; }
fi
wait_for 30 is_filling
if is_raid; then
    shows_progress() { copies_of web | grep -q "$(half "$other").*% filled"; }
    wait_for 20 shows_progress
else
    await "$other" 20 "vg-tool lvs 2>&1 | grep -q '$(half "$other") is a stale copy.*% filled'"
fi
fails 1 ask xen-domctl maintenance "$here" on
runs_on
"$LAB" kill "$here"
stays_off
boots "$here"
wait_for 60 all_joined
comes_back
