#!/bin/sh
# Disks change their group or their id. Each command is also killed before each of its writes, as in crash.sh.
# shellcheck disable=SC2086 # lists of options
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
lvm2_of_debian_12
requires strace

new_disk a 33M
a=$disk
new_disk b 33M
b=$disk
new_disk c 33M
c=$disk
new_disk d 33M
d=$disk
ours vgcreate -q $small v "$a" "$b" "$c" "$d"
ours lvcreate -q -an -l 1 -n stays v "$a" 2>/dev/null
ours lvcreate -q -an -l 2 -i 2 -n goes v "$c" "$d" 2>/dev/null
refused vgsplit v w "$c"
refused vgmerge v v
refused vgimport v
results_only=yes
both vgsplit -n goes v w
both vgsplit v w "$b"
ours lvrename -q w/goes stays
refused vgmerge v w
ours lvrename -q w/stays goes
both vgmerge v w
both vgexport v
refused lvcreate -l 1 v
both vgimport -a

settle() {
    vg-tool vgimport -a && vg-tool vgchange --addtag next && vg-tool vgck 2>"$tmp/warnings" && ! grep . "$tmp/warnings"
}
killed vgsplit v w "$c" "$d"
killed vgmerge v w
ours vgreduce -q v "$b"
for line in 'vgchange -u v' "pvchange -u $c"; do
    ids=$(field pvs -o vg_uuid,pv_uuid "$c")
    killed $line
    [ "$(field pvs -o vg_uuid,pv_uuid "$c")" != "$ids" ] || fail "$line: no new id"
done

echo 'copies of both disks of a group appear'
ours vgsplit -q v w "$a"
only "$c" "$d"
places=$(field lvs -o seg_pe_ranges v)
for pair in "if=$c of=$a" "if=$d of=$b"; do dd $pair bs=128k count=1 status=none iflag=direct oflag=direct; done
original=$(cksum "$tmp/c.img" "$tmp/d.img")
only "$a" "$b" "$c" "$d"
ours vgchange -q -an v 2>/dev/null
denied 'imported together' vgimportclone "$a"
state() { $1 lvs --noheadings -o vg_attr,lv_name,seg_pe_ranges --devices "$c,$d" 2>/dev/null; }
settle() {
    [ "$(field vgs -o vg_attr copy)" = wz--n- ] || vg-tool vgimportclone -n copy "$b" "$a"
    equal 'the copy' "$(lvm2 lvs --noheadings -o seg_pe_ranges copy | xargs)" "$(echo "$places" | sed "s|$c:|$a:|; s|$d:|$b:|")"
}
killed vgimportclone -n copy "$a" "$b"
equal 'groups' "$(lvm2 vgs --noheadings -o vg_name 2>&1 | xargs)" 'copy v'
equal 'the original' "$(cksum "$tmp/c.img" "$tmp/d.img")" "$original"
ours lvrename -q copy/goes twin
ours vgmerge -q v copy
lvm2 vgck v

echo 'one disk under two names is no copy'
ours vgremove -q -f v
ours vgcreate -q v "$c"
attach "$tmp/c.img"
denied 'it is the same disk' vgimportclone "$disk"
