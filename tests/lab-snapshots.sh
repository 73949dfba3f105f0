#!/bin/sh
# Snapshots, thin volumes, clones and vg-extender on a real device-mapper. The scripts of tests/volumes run on the host.
# tests/lab-snapshots.sh [NAME...] runs some of them.
. "$(dirname -- "$0")/lib.sh"
. "$(dirname -- "$0")/lib-lab.sh"
hosts_up 1 --no-xen --disk 1G
give_programs node1
tar -C "$top/tests" -c volumes | on node1 'tar -C /run -x'
"$LAB" push node1 "$lab_bin/vg-extender" /opt/fivenines/
# The hosts have dmeventd, but not the libraries that it loads.
(cd /usr/lib/x86_64-linux-gnu && tar -ch liblvm2cmd.so.* libdevmapper-event-lvm2.so.* libdevmapper-event-lvm2snapshot.so) |
    on node1 'tar -C /usr/lib/x86_64-linux-gnu -x'
[ $# -gt 0 ] || set -- same data extender
for name in "$@"; do
    on node1 "sh /run/volumes/$name.sh" || fail "tests/volumes/$name.sh"
done
