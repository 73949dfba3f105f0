#!/bin/sh
# A command line may name a group, a volume or extents more than once, or a volume and its whole group: vg-tool then
# does and prints what LVM2 does.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"

new_disk a 16M
a=$disk
new_disk b 16M
b=$disk
lvm2 vgcreate -qq -s 512k v "$a"
lvm2 vgcreate -qq w "$b"
for volume in v/a v/b v/c w/a; do lvm2 lvcreate -qq -an -Zn -Wn -l 1 -n "$volume" 2>/dev/null; done
dd if="$a" of="$tmp/a.before" bs=1M status=none iflag=direct
dd if="$b" of="$tmp/b.before" bs=1M status=none iflag=direct

# run PROGRAM ARGUMENT...: from the same state each time; keeps the output, the exit status and the volumes left.
run() {
    program=$1
    shift
    dd if="$tmp/a.before" of="$a" bs=1M status=none oflag=direct conv=fsync
    dd if="$tmp/b.before" of="$b" bs=1M status=none oflag=direct conv=fsync
    result=0
    "$program" "$@" >"$tmp/$program" 2>"$tmp/errors" </dev/null || result=$?
    {
        cat "$tmp/errors"
        echo "exit status $result"
        lvm2 lvs --noheadings -o vg_name,vg_seqno,lv_name,seg_pe_ranges
    } >>"$tmp/$program"
}

# same ARGUMENT...
same() {
    run lvm2 "$@"
    run ours "$@"
    diff -u "$tmp/lvm2" "$tmp/ours" || fail "$*"
}

same lvremove -y v/a v/b v/a
same lvremove -y v/b w/a v/a
same lvremove -y v/c v v/a
same lvremove -y v/none v
same lvremove -y v/none v/a v/none
same lvremove -y v/a v/b v/
same lvs v/b w/a v/none v/a v/b v/none
same lvs v/none v
same lvs none/a v/a none/b
same vgs v none w v none
same vgchange -an v w v
same vgremove -y w v w
same vgremove -y none none
same lvcreate -an -l 9 -n new v "$a" "$a"
same lvcreate -an -l 9 -n new v "$a:5-10" "$a:11-20:10"
