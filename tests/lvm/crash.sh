#!/bin/sh
# vg-tool is killed before each of its writes to the disks: what is left is the group before the
# change or after it, for vg-tool and for LVM2, and the next change works.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
requires strace

new_disk a 32M
a=$disk
new_disk b 32M
b=$disk
# shellcheck disable=SC2086 # options
ours vgcreate -q $small v "$a" "$b"
ours lvcreate -q -an -l 1 -n old v 2>/dev/null
dd if="$a" of="$tmp/a.before" bs=1M status=none iflag=direct
dd if="$b" of="$tmp/b.before" bs=1M status=none iflag=direct
before=$(seqno v)

seen_old=0 seen_new=0 write=1
while :; do
    dd if="$tmp/a.before" of="$a" bs=1M status=none oflag=direct conv=fsync
    dd if="$tmp/b.before" of="$b" bs=1M status=none oflag=direct conv=fsync
    status=0
    strace -f -qq -o "$tmp/trace" -e trace=pwrite64 -e inject=pwrite64:signal=KILL:when="$write" \
        vg-tool lvcreate -q -an -l 1 -n new v >"$tmp/out" 2>&1 || status=$?
    [ "$status" != 0 ] || break
    [ "$status" = 137 ] || fail "write $write: exit status $status: $(cat "$tmp/out")"
    for tool in ours lvm2; do
        names=$($tool lvs --noheadings -o lv_name v 2>"$tmp/warnings" | tr -d ' \n')
        case "$names,$($tool vgs --noheadings -o vg_seqno v 2>/dev/null | tr -d ' ')" in
            "old,$before") seen_old=$((seen_old + 1)) ;;
            "newold,$((before + 1))") seen_new=$((seen_new + 1)) ;;
            *) fail "write $write: $tool sees '$names'" ;;
        esac
    done
    # Whatever the state, the next change works and settles it.
    ours lvcreate -q -an -l 1 -n next v 2>/dev/null || fail "write $write: no change after the crash"
    lvm2 vgck v 2>"$tmp/warnings" || fail "write $write: vgck: $(cat "$tmp/warnings")"
    [ ! -s "$tmp/warnings" ] || fail "write $write: still unsettled: $(cat "$tmp/warnings")"
    write=$((write + 1))
done
# Two texts, two precommits, two commits.
equal "writes" "$((write - 1))" 6
{ [ "$seen_old" -ge 8 ] && [ "$seen_new" -ge 2 ]; } || fail "old $seen_old, new $seen_new"

# Each step is on the disks before the next begins.
strace -f -qq -o "$tmp/trace" -e trace=pwrite64,fdatasync vg-tool lvremove -q -y v/new >"$tmp/out" 2>&1
equal "order of writes and barriers" "$(sed 's/^[0-9]* *//; s/(.*//' "$tmp/trace" | tr '\n' ' ')" \
    "pwrite64 pwrite64 fdatasync fdatasync pwrite64 pwrite64 fdatasync fdatasync pwrite64 fdatasync pwrite64 fdatasync "

# The other commands that change a group.
new_disk c 32M
c=$disk
# shellcheck disable=SC2086 # options
ours pvcreate -q $small "$c"
killed vgextend v "$c"
killed vgreduce v "$b"
ours vgextend -q v "$b"
only "$a" "$b"
# The next change needs the missing disk to be out of the group.
(
    settle() { vg-tool vgreduce --removemissing v && vg-tool lvcreate -an -l 1 -n next v; }
    killed vgreduce --removemissing v
)
ours vgcfgbackup -q -f "$tmp/backup" v
ours lvcreate -q -an -l 1 -n later v 2>/dev/null
killed vgcfgrestore -f "$tmp/backup" v
# The disk that was missing is back.
only "$a" "$b" "$c"
killed vgck --updatemetadata v
only "$a" "$b"
killed vgrename v w
killed vgchange --addtag t w
killed lvchange --addtag t w/old
killed lvextend -l +2 w/old
killed lvreduce -l 1 w/old
killed lvrename w old other
killed lvcreate -an -i 2 -l 2 -n striped w
killed vgchange -s 1m w
killed vgchange --vgmetadatacopies 1 w
killed vgchange --vgmetadatacopies all w
state() { $1 lvs --noheadings -o lv_name,lv_attr 2>/dev/null; }
killed lvchange -pr w/other

# Groups and physical volumes come and go whole.
state() { $1 vgs --noheadings --separator ' ' -o vg_name,vg_attr,pv_count,lv_count 2>/dev/null; }
settle() { vg-tool vgimport -a && vg-tool vgchange --addtag next w; }
killed vgexport w
killed vgimport w
# As with LVM2, a disk is marked as used before its group is there, and until after it is gone. Then it takes -ff.
settle() {
    if vg-tool vgs w; then vg-tool lvcreate -an -l 1 -n next w; else vg-tool pvcreate -ff -y "$a" "$b"; fi
}
for volume in $(ours lvs --noheadings -o lv_name w); do ours lvremove -q -y "w/$volume"; done
killed vgremove w
killed vgcreate w "$a" "$b"
ours vgremove -q w
state() { $1 pvs --noheadings -o pv_name 2>/dev/null; }
fewest=2
killed pvremove "$a"
# shellcheck disable=SC2086 # options
killed pvcreate $small "$a"
