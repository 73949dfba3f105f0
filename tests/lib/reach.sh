# Sourced after lvm.sh and cluster.sh: nodes that see different disks of one clustered group, each with a vg-keeper.
# shellcheck shell=sh disable=SC2154 # tmp, net and pid are those of base.sh and cluster.sh

requires jq
export CLUSTER_CONF="$tmp/cluster.conf"

# at NODE COMMAND...: the command, and all commands after it, are that node's.
at() {
    export CLUSTER_SOCKET="$tmp/$1.sock" LVM_SYSTEM_DIR="$tmp/etc$1"
    shift
    "$@"
}

# sees NODE DISK...: the node's vg-tool finds only these disks. Nothing reports that.
sees() {
    mkdir -p "$tmp/etc$1"
    at "$1" true
    shift
    only "$@"
}

# has_reported NODE IDS: the node says that it reads these disks.
has_reported() {
    [ "$(cluster-stat keys "xen/reach/$net.$1" --json | jq -r '.value | fromjson | [.groups[].own[]?] | "(\(join(" ")))"')" = "($2)" ]
}

# watches NODE DISK...: as `sees', and the node has a vg-keeper that has reported it.
watches() {
    sees "$@"
    start "keeper$1.log" env VG_KEEPER_LOCK="$tmp/keeper$1.lock" vg-keeper
    wait_for 20 has_reported "$1" "$(field pvs -o pv_uuid -S 'pv_name=~^/' | xargs -n 1 | LC_ALL=C sort | xargs)"
}

# reaches NODE DISK...: the same, but the vg-keeper ends, so that it writes no metadata between the steps of a test.
reaches() {
    watches "$@"
    end "$pid"
}

create() { ours lvcreate -q -an -l 2 -n "$@" 2>"$tmp/err" || fail "lvcreate $*: $(cat "$tmp/err")"; }
says() { grep -q -e "$1" "$tmp/err" || fail "no '$1' in: $(cat "$tmp/err")"; }

# can_start: the group is fit for an activation. This machine may have no device-mapper for a real one.
can_start() { ours vgchange -q --poll y v 2>"$tmp/err" || fail "no start: $(cat "$tmp/err")"; }
