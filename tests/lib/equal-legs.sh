# Sourced by lab.sh: legs that the cluster counts as in sync must have the same bytes. hosts_up has that checked when the test
# ends. A test calls it itself before it removes a mirror, or replaces its hosts.
# shellcheck shell=sh disable=SC2154 # variables of base.sh and lab.sh

# Files on this machine that the hosts use as disks, apart from the lab's own.
more_images=

# legs_in_sync_are_equal [VG/LV...]: flushes and compares these volumes, or all, and prints a line for each. A volume that is
# being written stands still for a moment. The test fails if legs differ, or cannot be compared.
# shellcheck disable=SC2120 # the names are optional
legs_in_sync_are_equal() {
    # shellcheck disable=SC2086 # a list of files
    python3 -B "$top/tests/lib/python/equal_legs.py" --images $more_images --lab "$LAB" --ranges "$tmp/ranges" "$@" </dev/null ||
        fail 'legs that count as in sync are not shown to be equal'
}

# only_ranges_count VG/LV START+LENGTH...: from now on, only these bytes of that volume are compared. A number may end in K,
# M, G or T.
only_ranges_count() {
    [ $# -gt 1 ] || fail "only_ranges_count $*: no range"
    echo "$*" >>"$tmp/ranges"
}
# all_ranges_count VG/LV: undoes that.
all_ranges_count() { echo "$1" >>"$tmp/ranges"; }
