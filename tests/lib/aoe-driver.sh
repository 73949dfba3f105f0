# Sourced by tests/aoe/*.sh after base.sh, when the namespaces `target' and `client' exist. Files and scripts take
# the place of the kernel's aoe driver.
# shellcheck shell=sh disable=SC2154 # tmp is base.sh's

mkdir -p "$tmp/sys/block" "$tmp/sys/module/aoe/parameters" "$tmp/sys/kernel/debug/aoe" "$tmp/etherd" "$tmp/run"
export sysfs_dir="$tmp/sys" etherd_dir="$tmp/etherd" run_dir="$tmp/run"
parameter=$tmp/sys/module/aoe/parameters/aoe_deadsecs
echo 180 >"$parameter"
mknod "$tmp/etherd/flush" c 1 3

# shows FILE TEXT: replaces the file in one step. A reader of sysfs never finds a file empty between two values.
shows() { shown=$(mktemp -p "$tmp") && echo "$2" >"$shown" && mv "$shown" "$1"; }
# device NAME STATE INFLIGHT: makes the files of a device in sysfs.
device() {
    mkdir -p "$tmp/sys/block/etherd!$1"
    shows "$tmp/sys/block/etherd!$1/state" "$2"
    shows "$tmp/sys/block/etherd!$1/inflight" "$3"
    shows "$tmp/sys/block/etherd!$1/stat" "5 0 0 0 7 0 0 0 0 0 0 0 0 0 0 0 0"
    shows "$tmp/sys/block/etherd!$1/netif" eth1
    : >"$tmp/etherd/$1"
}
# driver NAME: fails the device as soon as aoe_deadsecs is lowered, as the real driver does.
driver() {
    (
        until [ "$(cat "$parameter")" = 1 ]; do sleep 0.02; done
        shows "$tmp/sys/block/etherd!$1/state" down,closewait
    ) &
    cleanup "end $!"
}
