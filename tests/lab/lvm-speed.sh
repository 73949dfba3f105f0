#!/bin/sh
# On a real device-mapper, every field of active volumes is that of LVM2. Prints how long both take to activate volumes,
# for scripts/bench vg-lab.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 1 --no-xen
give_programs node1

on node1 'set -e; vg-tool vgcreate -c n -s 256k --metadatasize 4m v /dev/vdb
    vg-tool lvcreate -L 4m -n a v; vg-tool lvcreate -s -L 2m -n s v/a; vg-tool lvcreate -an -L 4m -n off v
    vg-tool lvcreate -T -L 8m v/pool; vg-tool lvcreate -T -V 16m -n t v/pool
    vg-tool lvcreate --type raid1 -m 1 --alloc anywhere -L 4m -n r v
    dd if=/dev/zero of=/dev/v/a bs=256k count=1 oflag=direct; dd if=/dev/zero of=/dev/v/t bs=1M count=1 conv=fsync'
await node1 60 "vg-tool lvs -S 'sync_percent=100 && raid_sync_action=idle' | grep -q rwa"
fields=$(on node1 'vg-tool lvs --noheadings --rows --nameprefixes -o lv_all v/a' | sed 's/.*LVM2_//; s/=.*//' | paste -sd ,)
for tool in lvm vg-tool; do on node1 "$tool lvs -a --rows --separator '|' -o $fields" >"$tmp/$tool"; done
diff "$tmp/lvm" "$tmp/vg-tool" >"$tmp/differences" || :
on node1 'vg-tool lvremove -y v'

# fill COUNT: the group gets so many volumes.
on node1 'cat /etc/lvm/backup/v' | sed '/^}$/,$d' >"$tmp/empty"
fill() {
    { cat "$tmp/empty" && seq "$1" | awk 'BEGIN { print "logical_volumes {" } END { print "} }" } {
        printf "lv%d { id = \"%032d\" status = [\"READ\", \"WRITE\", \"VISIBLE\"] flags = [] segment_count = 1\n", $1, $1
        printf "segment1 { start_extent = 0 extent_count = 1 type = \"striped\" stripe_count = 1 stripes = [\"pv0\", %d] } }\n", $1 }'
    } | on node1 'cat >/run/filled && vg-tool vgcfgrestore -f /run/filled v'
}
# compare CASE PEER GOAL COMMANDS: the medians of seven runs in turns. In the commands, $tool is the program.
compare() {
    for tool in $(yes "vg-tool $2" | head -n 7); do
        on node1 "set -e; tool=$tool; read a _ </proc/uptime; { $4; } >/dev/null; read b _ </proc/uptime
            test -b /dev/mapper/v-lv200; vg-tool vgchange -q -an v; echo \$tool \$a \$b"
    done >"$tmp/times"
    median() { awk -v tool="$1" '$1 == tool { print ($3 - $2) * 1000 }' "$tmp/times" | sort -n | sed -n 4p; }
    printf '%s\t%s\t%s\t%s\n' "$1" "$(median vg-tool)" "$(median "$2")" "$3"
}
fill 200
compare 'activating 200 volumes' lvm 0.8 "\$tool vgchange -ay v"
# Most of that time is the kernel's. dmsetup shows how much: it makes the same devices from their finished tables.
on node1 'vg-tool vgchange -q -ay v && dmsetup table --concise >/run/tables && vg-tool vgchange -q -an v'
compare 'the same against dmsetup alone' dmsetup 0.5 \
    "if [ \$tool = dmsetup ]; then dmsetup create --concise </run/tables; else vg-tool vgchange -ay v; fi"
fill 1000
failover="\$tool lvs -o vg_name,lv_name,lv_attr,lv_uuid; \$tool lvchange -aey v/lv100; \$tool lvchange -aey v/lv200"
compare "a failover's lvs and two lvchange, 1000 volumes" lvm 2 "$failover"
if [ -n "${EARLIER-}" ]; then
    "$LAB" push node1 "$EARLIER" /opt/fivenines/earlier
    compare 'the same against the earlier vg-tool' earlier 1 "$failover"
fi
equal 'fields that differ from those of LVM2' "$(cat "$tmp/differences")" ''
