#!/bin/sh
# --select and @tag pick what they pick in LVM2, in reports and in commands that change things.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-reports.sh"
. "$top/tests/lib/lvm-steps.sh"
requires flock

fixture 15-two-pv-all
ours lvchange -q --addtag a fx2/lin fx2/lin2
ours lvchange -q --addtag b fx2/lin fx2/str
ours pvchange -q --addtag a "$disk"
while IFS= read -r selection; do same lvs -a -o name -S "$selection"; done <<'END'

name=lin
LVNAME != "lin" , name =~ ^l
name!~'[aeiou]' # name=~(^s.*p$)
name=pool_tdata || mirror_log=mir_mlog
name=[pool_tdata]
origin="" && pool_lv!=''
size=8 || size>16m && name=~thin
(size=8 || size>16m) && !(name=~m)
size<=8M
size>=0.015625g
size=8192s || size=16777216b
seg_count>1 || stripes=2
segtype=linear && seg_start>0
tags=a
tags!=a
tags={a,b}
tags=[a]
tags=[b&&a]
tags={a||b}
tags=[]
tags!=""
layout={thin} && role!={private}
skip_activation=1
skip_activation=skip
skip_activation=no
zero=unknown
zero!=1
minor=-1 && read_ahead=auto
thin_id>0
thin_id!=1
metadata_size<1g
data_percent>10
data_percent<10%
vg_permissions=rw && vg_mda_copies=unmanaged && when_full=queue
time since '2026-11-22 15:32:02 +00:00'
time after '2026-11-22 15:31 +00:00'
time until @1795361521
time=2026-11 && time before 2027-01-01
time since never
nosuch=1
name>a
size=~1
size=x
seg_count=1m
(name=lin
name=lin size=4
tags={a,b||c}
name=~'('
pv_name=x
END
same lvs -o name,selected -S 'size>8m'
same vgs -S 'lv_name=~mir'
same pvs -S 'lv_name=str'
for command in lvdisplay vgdisplay pvdisplay; do same $command -c -S 'lv_name=lin2'; done
for command in lvs vgs pvs; do for tag in a fixtag none; do same $command @$tag; done; done
same lvs @b fx2/ro fx2/none
all_were_same
equal 'a list and a regular expression, which LVM2 2.03.16 refuses' "$(field lvs -o name -S 'devices=~rimage')" r1

fails 5 ours lvs -S "$(printf '%0100000d' 0 | tr 0 '(')"
grep -q 'nested more than 64 deep' "$tmp/err" || fail "$(cat "$tmp/err")"

disks=
for group in v w; do
    new_disk $group 32M
    # shellcheck disable=SC2086 # words on purpose
    ours vgcreate -q $small --addtag "of-$group" $group "$disk"
    for volume in a b c; do ours lvcreate -q -an -Zn -l 1 -n $volume --addtag $group$volume $group 2>/dev/null; done
done
both lvchange --addtag x @va @vb
both lvchange --deltag x -S 'tags=x && name!=a'
both lvchange --addtag y -S name=c @of-w
both vgchange --addtag z -S lv_tags=y
both pvchange --addtag p -S vg_tags=z
both pvchange -x n @p
both lvremove -y @y
for nothing in 'lvremove -y @none' 'vgremove -y -S name=none' 'vgchange --addtag t @none' 'vgreduce v @p'; do
    # shellcheck disable=SC2086 # words on purpose
    untouched ours 0 $nothing
done
untouched ours 3 lvremove -y -S ''
untouched ours 3 lvremove -y @
untouched ours 3 lvchange -ay --accept-stale why @va
untouched ours 5 lvremove -y -S 'name='

# A volume loses its tag while lvremove waits for the group's lock.
save
ours lvchange -q --addtag old v/b
exec 8>"$tmp/lock/V_v"
flock 8
vg-tool lvremove --driverloaded n -y @old 2>"$tmp/late" 8>&- &
late=$!
cleanup "end $late"
is_waiting() { find "/proc/$late/fd" -lname '*/V_v:aux' | grep -q .; }
wait_for 30 is_waiting
load
exec 8>&-
! wait $late || fail 'a volume without the tag was removed'
grep -q 'v/b has changed since it was selected' "$tmp/late" || fail "$(cat "$tmp/late")"
equal volumes "$(field lvs -o name v)" 'a b c'

# Only a selection can tell two groups of one name apart.
new_disk twin 32M
ours vgcreate -q --devices "$disk" v "$disk"
ours vgremove -q -S "vg_uuid=$(field pvs -o vg_uuid "$disk")" 2>/dev/null
equal 'volumes of the other group' "$(field lvs -o name v)" 'a b c'
