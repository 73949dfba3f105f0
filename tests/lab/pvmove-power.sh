#!/bin/sh
# The power is cut at ten steps of a pvmove, so that the disks lose their caches. Each time Debian's lvm2 reads the group,
# the move goes on or has not begun, and the volume has all its data.
# shellcheck disable=SC2016 # commands for the host
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 1 --no-xen --disk 64M --disk 64M
give_programs node1
on node1 'set -e; vg-tool vgcreate -q -c n -s 1M v /dev/vdb /dev/vdc; vg-tool lvcreate -q -y -n m -L 8M v /dev/vdb; sync'
disk() { on node1 'vg-tool lvs --noheadings -o devices v/m' | xargs | cut -d '(' -f 1; }
sum() { on node1 'dd if=/dev/v/m bs=4M iflag=direct status=none | md5sum'; }

calls=pwrite64,fdatasync,fsync
on node1 "strace -qq -o /run/steps -e trace=$calls vg-tool pvmove -q /dev/vdb"
# Ten of these calls, evenly spread, each with its number among the calls of its name.
steps=$(on node1 'cut -d "(" -f 1 /run/steps' |
    awk '{ step[NR] = $1 ":" ++count[$1] } END { for (at = 1; at <= 10; at++) print step[int(at * NR / 10)] }')
for step in $steps; do
    from=$(disk)
    on node1 'dd if=/dev/urandom of=/dev/v/m bs=1M count=8 iflag=fullblock oflag=direct conv=fsync status=none'
    before=$(sum)
    fails 137 on node1 "strace -qq -o /dev/null -e trace=${step%:*} -e inject=${step%:*}:signal=KILL:when=${step#*:} vg-tool pvmove $from; exit"
    "$LAB" kill node1
    "$LAB" start node1 >/dev/null
    equal "$step: what lvm2 lists" "$(on node1 'lvm lvs --noheadings -o lv_name,lv_size v' | xargs)" 'm 8.00m'
    on node1 'vg-tool lvchange -aey v/m'
    equal "$step: the data" "$(sum)" "$before"
    on node1 'vg-tool pvmove -q && lvm vgck v'
    equal "$step: the data in the end" "$(sum)" "$before"
    echo "$step: from $from, now on $(disk)"
done
