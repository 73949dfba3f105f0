#!/bin/sh
# Snapshots and thin volumes: vg-tool and Debian's lvm2 say the same, write the same metadata, make the same devices, and
# each goes on with the other's.
. "$(dirname -- "$0")/lib.sh"

# The devices, with names in place of their numbers, and of uuids only the suffix.
mapped() {
    dmsetup info -c --noheadings -o major,minor,name --separator ' ' | awk '{ print "s/ " $1 ":" $2 "\\b/ " $3 "/g" }' >names
    dmsetup table | sed -f names | sort
    dmsetup info -c --noheadings -o name,attr,uuid --sort name | sed 's/LVM-.\{64\}//'
    # Without udev, lvm2 makes a name for a pool, which cannot be used.
    find /dev/v /dev/mapper ! -path /dev/v/pool | sort
}

# story TOOL: what the tool says and leaves.
story() {
    new_group 4M
    while read -r line; do
        echo "# $line"
        # shellcheck disable=SC2086 # a command line
        "$1" $line 2>/dev/null </dev/null || echo "exit status $?"
    done <<END | grep -v -e 'WARNING: .* thin.pool' -e 'can address at most'
lvcreate -y -n o -L 32M v
lvcreate -s -n s -L 8M /dev/v/o
lvcreate -s -n big -L 1G -c 16 -p r v/o
lvcreate -s -n third v/o
lvcreate -s -L 4M v/none
lvcreate -s -L 4M v/s
lvextend -L +4M v/s
lvextend -L +1G v/s
lvrename v s snap
lvcreate -T -L 64M v/p
lvcreate -T -V 32M -n t v/p
lvcreate -V 8M -n gone --thinpool p v
lvcreate -s -n ts v/t
lvcreate -s -L 4M -n thick v/t
lvremove -y v/gone
lvextend -L +16M v/p
lvrename v p pool
lvcreate -an -Zn -n idle -L 8M v
lvcreate -s -n ofidle -l 50%ORIGIN v/idle
lvconvert --merge v/ofidle
lvs -a v
END
    lvm2 vgcfgbackup -qq -f backup v
    grep -v -e '\bid =' -e creation_ -e description -e seqno -e '^#' -e '"pv0",' backup | grep . | sort
    mapped | sed 's/254:16 [0-9]*/disk/'
}
story lvm2 >theirs
vg-tool vgchange -q -an v
equal "devices when ours has deactivated theirs" "$(devices)" 'No devices found'
story vg-tool >ours
diff -U 2 theirs ours || fail "the same commands"

before=$(got o)
put o "new $$"
put t thin
for command in 'lvs -a' 'lvscan -a' 'lvdisplay v/o v/snap v/big v/pool v/t v/ts v/thick'; do
    # shellcheck disable=SC2086 # a command line
    lvm2 $command >theirs && vg-tool $command >ours
    diff -U 2 theirs ours || fail "$command"
done
lvm2 vgchange -qq -an v
equal "devices when lvm2 has deactivated ours" "$(devices)" 'No devices found'
lvm2 lvchange -ay v/o v/t v/pool
mapped >theirs
vg-tool vgchange -q -an v
vg-tool lvchange -ay v/o v/t v/pool
mapped >ours
diff -U 2 theirs ours || fail "the same activation"
equal "origins and snapshots" "$(got o), $(got t), $(got snap)" "new $$, thin, $before"

# A pool without volumes has other devices with lvm2.
lvm2 lvcreate -qq -T -L 8M v/empty
vg-tool lvcreate -q -T -V 4M -n first v/empty
lvm2 lvremove -qq -y v/first
vg-tool lvcreate -q -T -L 8M v/ours
lvm2 lvcreate -qq -T -V 4M -n first v/ours
vg-tool vgremove -q -y v
equal "devices in the end" "$(devices) $(ls /dev/mapper)" 'No devices found control'
