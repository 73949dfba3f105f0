#!/bin/sh
# Backups of vg-tool and of LVM2 bring a group back, and vgck repairs the copies of its metadata.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"

new_disk a 64M
a=$disk
new_disk b 64M
b=$disk
# shellcheck disable=SC2086 # options
ours vgcreate -q $small v "$a" "$b"
ours lvcreate -q -an -l 2 -n x v 2>/dev/null
whole=$(state ours)

# The files are the same, but for the lines that name the writer.
for tool in lvm2 ours; do
    heard $tool vgcfgbackup -f "$tmp/$tool-%s" >"$tmp/$tool.said"
    sed '/^#/d; /^description/d; /^creation_/d' "$tmp/$tool-v" >>"$tmp/$tool.said"
    # LVM2 2.03.16 prints the name of each file twice.
    heard $tool vgcfgrestore -l v |
        sed 's|\(/[^/]*\)\1$|\1|; /Backup Time/s/[0-9][0-9]:[0-9][0-9]//' >>"$tmp/$tool.said"
done
diff -u "$tmp/lvm2.said" "$tmp/ours.said" || fail "vgcfgbackup, or the list of files"
ln -s "$tmp/ours-v" "$tmp/link"
denied 'not a regular file' vgcfgbackup -f "$tmp/link" v
refused vgcfgrestore none
refused vgcfgrestore -f "$tmp/ours-v" w
head -c 700 "$tmp/ours-v" >"$tmp/cut"
denied 'Failed to read VG v' vgcfgrestore -f "$tmp/cut" v

# A removed volume comes back, and so does a disk that has left. The sequence number goes on.
ours lvremove -q v/x
ours vgreduce -q v "$b"
ours vgcreate -q w "$b"
denied "PV $b is used by another VG, w" vgcfgrestore -f "$tmp/ours-v" v
denied 'into different files' vgcfgbackup -f "$tmp/one" v w
ours vgremove -q w
both vgcfgrestore -f "$tmp/ours-v" v
equal "restored" "$(state ours) $(seqno v)" "$whole 5"

# A disk is lost. Its successor must have room for the same extents.
id=$(ours pvs --noheadings -o pv_uuid "$b" | tr -d ' ')
ours pvremove -q -ff -y "$b" 2>/dev/null
refused vgck v
refused vgcfgbackup v
refused vgcfgrestore v
ours pvcreate -q --norestorefile -u "$id" "$b"
denied 'has another layout' vgcfgrestore v
ours pvremove -q -ff -y "$b" 2>/dev/null
# shellcheck disable=SC2086 # options
ours pvcreate -q $small --norestorefile -u "$id" "$b"
ours vgcfgrestore -q v
both vgck

# damage DISK: destroys the header of its metadata area.
damage() { dd if=/dev/zero of="$1" bs=512 seek=8 count=1 status=none oflag=direct; }
# is_well WHAT: LVM2 sees the whole group, and has no warning.
is_well() { equal "$1" "$(lvm2 vgs --noheadings -o lv_count,vg_mda_count v 2>&1 | xargs)" '1 2'; }
damage "$a"
ours vgck --updatemetadata v 2>/dev/null
is_well "one damaged header"
damage "$a"
damage "$b"
ours vgcfgrestore -q -f "$tmp/lvm2-v" v
is_well "all headers damaged"

# A disk comes back that was removed while it was away.
# Its host had committed a last change to this disk alone.
only "$a"
save
ours vgreduce -q --removemissing v 2>/dev/null
ours vgcfgbackup -q -f "$tmp/without" v
load
denied 'while PV .* is missing' vgcfgrestore -f "$tmp/without" v
only "$a" "$b"
ours vgchange -q --addtag last v
only "$a"
load
ours vgreduce -q --removemissing v 2>/dev/null
only "$a" "$b"
ours vgs v 2>&1 | grep -q "outdated PV $b" || fail "the disk is not outdated: $(ours vgs v 2>&1)"
equal "its text is older" "$(($(ours vgs --devices "$b" --noheadings -o vg_seqno v 2>/dev/null) + 1))" \
    "$(ours vgs --noheadings -o vg_seqno v 2>/dev/null | xargs)"
results_only=1
both vgck --updatemetadata v
equal "free again" "$(ours pvs --noheadings -o pv_attr "$b" | xargs)" ---
