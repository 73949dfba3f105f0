#!/bin/sh
# The options and settings of the reports give LVM2's output byte for byte, also in the lines that other programs run.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-reports.sh"
requires python3

fixture 15-two-pv-all
member=$disk
new_disk orphan 1152M
lvm2 pvcreate -qq "$disk"
new_disk blank 1408M

# script COMMAND...: as `same', and the line has to print something.
script() {
    same "$@"
    [ -s "$tmp/mine" ] || fail "no report from $*"
}
# Ganeti
script lvs --noheadings --separator='|' --units=k --nosuffix -ovg_name,lv_name,lv_attr,lv_kernel_major,lv_kernel_minor,vg_extent_size,stripes,devices
script pvs --noheadings --nosuffix --units=m --unbuffered --separator='|' -opv_name,vg_name,pv_free,pv_attr,pv_size,lv_name
# Proxmox
script vgs --separator : --noheadings --units b --unbuffered --nosuffix --options vg_name,vg_size,vg_free,lv_count,pv_name,pv_size,pv_free
script lvs --separator : --noheadings --units b --unbuffered --nosuffix --config 'report/time_format="%s"' --options \
    vg_name,lv_name,lv_size,lv_attr,pool_lv,data_percent,metadata_percent,snap_percent,uuid,tags,metadata_size,time
# libvirt
script lvs --separator '#' --noheadings --units b --unbuffered --nosuffix --options \
    lv_name,origin,uuid,devices,segtype,stripes,seg_size,vg_extent_size,size,lv_attr fx2
script vgs --separator : --noheadings --units b --unbuffered --nosuffix --options vg_size,vg_free fx2
# Puppet
script lvs -o lv_uuid,lv_name,lv_full_name,lv_path,lv_dm_path,lv_attr,lv_layout,lv_role,lv_active,lv_size,lv_permissions --noheading --nosuffix
# blivet
script pvs --unit=b --nosuffix --nameprefixes --unquoted --noheadings -o \
    pv_name,pv_uuid,pv_free,pv_size,pe_start,vg_name,vg_uuid,vg_size,vg_free,vg_extent_size,vg_extent_count,vg_free_count,pv_count,pv_tags,pv_missing
script lvs --noheadings --nosuffix --nameprefixes --unquoted --units=b -a -o \
    vg_name,lv_name,lv_uuid,lv_size,lv_attr,segtype,origin,pool_lv,data_lv,metadata_lv,role,move_pv,data_percent,metadata_percent,copy_percent,lv_tags
# Ansible
script pvs --noheadings -o pv_name,vg_name --separator ';' --select "pv_name = $member || vg_name = fx2"
script vgs --noheadings --nosuffix -o vg_name,size,free,vg_extent_size --units m --separator ';' fx2
script lvs -a --noheadings --nosuffix -o lv_name,size,lv_attr --units m --separator ';' fx2
# Resource agents
script lvs --foreign --noheadings -o lv_name -S 'vg_name=fx2 && lv_role!=private'
script vgs --foreign -o tags,systemid,locktype,clustered --noheadings --binary fx2

for options in -v --segments '-v --segments' --rows --nameprefixes --unbuffered '--unbuffered -O -vg_name' \
    '--rows --noheadings --nameprefixes' '--segments --reportformat json' '--separator : --aligned' '-o-size,attr -o+UUID'; do
    # shellcheck disable=SC2086 # words on purpose
    for command in lvs pvs; do same $command -a $options; done
done
for units in r R h H k g G s 4m 3K 0m x; do same pvs -a -o +dev_size,pv_used --units $units; done
for setting in aligned=0 buffered=0 headings=0 'separator="|"' prefixes=1 'prefixes=1 quoted=0' columns_as_rows=1 \
    compact_output=1 'compact_output_cols="move_pv,origin"' binary_values_as_numeric=1 mark_hidden_devices=0 \
    'list_item_separator=";"' 'time_format="%a %e %b %R"' 'lvs_cols="name" lvs_sort="-size,name"' 'output_format="json"'; do
    same lvs -a -o +role,time,skip_activation,device_open --config "report { $setting }"
done
TZ=CET-1 same lvs -o time
same vgs -v --config global/suffix=0
same lvs -o "$(fields lv_all)$(fields seg_all)" fx2/pool
same lvs --noheadings --binary -o "$(fields lv_all)$(fields seg_all)" fx2/pool
same pvs -o pv_all,vg_all "$member"
same pvs -a -o all
same pvs -a -o pv_all
same vgs -o vg_name,lv_name,seg_start -O lv_name,seg_start
same lvs -o '#move_pv,origin'
for wrong in -onosuch -Onosuch -opv_name; do same lvs $wrong; done
for format in basic json; do
    same fullreport --reportformat $format --configreport lv -o name,size -S 'size>4m' --configreport seg -o segtype
done
fails 5 ours fullreport --configreport lv -o pv_name
all_were_same

# LVM2 2.03.16 has no json_std.
ours fullreport --reportformat json_std --units b | python3 -c '
import json, sys
group, orphans = json.load(sys.stdin)["report"]
pool, = (lv for lv in group["lv"] if lv["lv_name"] == "pool")
found = [pool[key] for key in ("lv_layout", "seg_count", "lv_size", "data_percent", "lv_autoactivation", "lv_major")]
assert found == [["thin", "pool"], 1, "16777216B", None, 1, -1], found
assert list(orphans) == ["pv", "pvseg"]'

# The settings do not change what our own programs read.
plain=$(ours lvs -a)
lvm_conf 'report { prefixes=1 compact_output=1 mark_hidden_devices=0 } global { suffix=0 }'
for variable in VG_TOOL_PLAIN VG_TOOL_FOR_DOMAIN; do
    equal "with $variable" "$(env $variable=1 vg-tool lvs -a --driverloaded n 2>/dev/null)" "$plain"
done
lvm_conf ''

# Text from a disk stays text, in a shell and on a terminal.
lvm2 vgcfgbackup -qq -f "$tmp/backup" fx2
sed -i "s/(none)/a'; b='$(printf '\033')/" "$tmp/backup"
lvm2 vgcfgrestore -qq --force -f "$tmp/backup" fx2 2>/dev/null
eval "$(ours lvs --noheadings --nameprefixes -o lv_host fx2/ro)"
equal 'the name of a host' "$LVM2_LV_HOST" "a'; b='\\u{1b}"

vg-tool lvs -o help 2>&1 | cut -c 3- >"$tmp/help"
sed '1,/^\.\\" fields/d; /^\.Ed/,$d' "$top/man/vg-tool-reports.7" | diff - "$tmp/help" ||
    fail "the fields in vg-tool-reports(7) are not those of: vg-tool lvs -o help"
