#!/bin/sh
# lvmconfig, `lvm version' and command profiles, beside LVM2.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-reports.sh"

new_disk a 16M
ours vgcreate -q v "$disk"
lvm_conf 'backup { archive = 0 retain_min = 10 } activation { volume_list = [ "v", "@t" ] }'
# LVM2 has an order of its own for the sections.
equal 'all settings' "$(ours lvmconfig | sort)" "$(lvm2 lvmconfig | sort)"
same dumpconfig backup activation/volume_list
same config global/units
same lvmconfig --config backup/backup=0
same lvmconfig --config backup/archive=1 --mergedconfig backup/archive backup/retain_min
same lvmconfig --type diff backup
same lvmconfig --type default global/units
same lvmconfig --type full activation/read_only_volume_list
same lvmconfig --type full no/such
same lvmconfig --type nosuch
same lvmconfig --validate
# shellcheck disable=SC2046 # a word for each setting
same lvmconfig --type full $(vg-tool lvmconfig --list)
[ "$(wc -l <"$tmp/mine")" -gt 80 ] || fail "too few defaults: $(cat "$tmp/mine")"

mkdir "$LVM_SYSTEM_DIR/profile"
echo 'global { units = "k" } report { headings = 0 }' >"$LVM_SYSTEM_DIR/profile/short.profile"
echo 'global { test = 1 }' >"$LVM_SYSTEM_DIR/profile/bad.profile"
for profile in short bad none; do same vgs --commandprofile $profile; done
same vgs --profile short --config report/headings=1
LVM_COMMAND_PROFILE=short same vgs
unset LVM_COMMAND_PROFILE

echo 'backup { archive = 1 arhcive = 0 } activation { volume_list = [ "w" ] }' >"$LVM_SYSTEM_DIR/lvmlocal.conf"
same lvmconfig backup/archive activation/volume_list
same lvmconfig --validate
all_were_same

equal version "$(vg-tool lvm version | sed -n 1p)" "$(lvm version 2>/dev/null | sed -n 1p)"
