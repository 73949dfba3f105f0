# xl alone starts the guest with each initramfs, as a failover would: on one half, while the other host is off. This shows
# how much of a failover is the emulator's time.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
"$LAB" kill "$other"
only_current "$here"
goes_on
if is_raid; then volume=vg/root; else volume=$(half "$here"); fi
on "$here" "sed 's|\"phy:/dev/$(half "$other"),[^\"]*\", ||' /run/xen-domctl/web.cfg >/root/plain"
await "$here" 30 "xen-domctl shutdown web"
on "$here" "vg-tool lvchange -aey $volume && blockdev --setrw /dev/$volume"
for initrd in xenU debian; do
    domain_file "$initrd" | grep '^ramdisk\|^memory' | on "$here" 'sed -i "/^ramdisk/d; /^memory/d" /root/plain; cat >>/root/plain'
    mark
    on "$here" 'xl create -q /root/plain'
    wait_for 60 is_new_boot
    measured "$initrd" $(($(first_record) - marked))
    on "$here" 'xl shutdown -w -w web'
done
mark
on "$here" "vg-tool lvchange -an $volume && xen-domctl create web"
boots "$other"
wait_for 60 is_new_boot
