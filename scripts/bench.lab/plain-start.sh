# Nothing fails: xl alone starts the guest, with each initramfs. No failover can be faster than that on this machine.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib-failures.sh
on "$here" 'cp /run/xen-domctl/web.cfg /root/plain && xen-domctl shutdown web && vg-tool vgchange -aey vg'
for initrd in xenU debian; do
    domain_file "$initrd" | grep '^ramdisk\|^memory' | on "$here" 'sed -i "/^ramdisk/d; /^memory/d" /root/plain; cat >>/root/plain'
    mark
    on "$here" 'xl create -q /root/plain'
    wait_for 60 is_new_boot
    measured "$initrd" $(($(first_record) - marked))
    on "$here" 'xl shutdown -w -w web'
done
mark
on "$here" 'vg-tool vgchange -an vg && xen-domctl create web'
wait_for 60 is_new_boot
