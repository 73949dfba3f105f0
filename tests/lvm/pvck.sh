#!/bin/sh
# pvck prints what LVM2's prints, and brings back a disk whose label and headers are gone.
# shellcheck disable=SC2086 # lists of options
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
lvm2_of_debian_12
requires strace

new_disk a 33M
a=$disk
new_disk b 33M
b=$disk
ours pvcreate -q $small --metadatacopies 2 "$b"
ours vgcreate -q $small v "$a" "$b"
ours lvcreate -q -an -l 2 -i 2 -n one v 2>/dev/null
for what in '' '--dump headers' '--dump metadata' '--dump metadata_all --pvmetadatacopies 2' '--dump metadata_search --settings seqno=1'; do
    equal "pvck $what" "$(ours pvck $what "$b")" "$(lvm2 pvck $what "$b")"
done
for length in 0 100 600 4100 4700 7000; do
    head -c $length "$tmp/a.img" >"$tmp/cut"
    for what in headers metadata metadata_search; do
        vg-tool pvck --dump $what "$tmp/cut" >"$tmp/out" 2>&1 || [ $? = 5 ] || fail "$length bytes: $(cat "$tmp/out")"
    done
done

whole=$(state lvm2)
dd if=/dev/zero of="$a" bs=512 count=9 status=none oflag=direct
fails 5 ours pvck "$a"
for seqno in 1 2; do ours pvck -q --dump metadata_search --settings seqno=$seqno -f "$tmp/meta$seqno" "$a"; done
denied 'File exists' pvck --dump metadata -f "$tmp/meta1" "$b"
denied 'differs from VG v' pvck --repair -y -f "$tmp/meta1" "$a"
denied 'has the label of PV' pvck --repair -y -f "$tmp/meta2" --settings "pv_uuid=$(field pvs -o pv_uuid "$b")" "$a"
denied 'must be free for extents' pvck --repair -y -f "$tmp/meta2" --settings mda_size=1044480 "$a"
untouched ours 5 pvck --repair -f "$tmp/meta2" "$a"
untouched ours 0 pvck --repair -t -y -f "$tmp/meta2" "$a"
settle() { vg-tool pvck --repair -y -f "$tmp/meta2" "$a"; }
killed pvck --repair -y -f "$tmp/meta2" "$a"
equal 'repaired' "$(state lvm2)" "$whole"
equal 'warnings' "$(lvm2 vgck v 2>&1)" ''
