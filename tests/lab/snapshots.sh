#!/bin/sh
# Snapshots, thin volumes, clones and vg-extender on a real device-mapper. The scripts of tests/lab/volumes run on the host.
# tests/lab/snapshots.sh [NAME...] runs some of them. A name may have arguments: 'extender 2048'.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 1 --no-xen --disk 5G
more_programs=vg-extender
give_programs node1
tar -C "$top/tests/lab" -c volumes | on node1 'tar -C /run -x'
# The hosts have dmeventd, but not the libraries that it loads.
on node1 'tar -C / -x' <"$("$top/tests/lab/image/extra" dmeventd)/libraries.tar"
a_cluster node1
[ $# -gt 0 ] || set -- same data guards xfs clone-speed 'extender 2048'
for name in "$@"; do
    script=volumes/${name%% *}.sh
    on node1 "sh /run/$script ${name#"${name%% *}"}" || fail "tests/lab/$script"
done
