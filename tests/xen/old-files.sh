#!/bin/sh
# Domain files from a single host are enrolled as they are, several at once, with a word about what the cluster cannot do.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
stored() { at a xen-domctl show --file "$1"; }
: >"$tmp/grub-x86_64-xen.bin"
: >"$tmp/grub-i386-xen_pvh.bin"
: >"$tmp/vif-route"
guest mail "on_poweroff = 'destroy'; on_reboot = 'restart'; on_crash = 'restart'" phy:/dev/vg/spare,xvda,w
guest odd "on_crash = 'preserve'" phy:/dev/vg/template,xvda,w
guest shop "kernel = '$tmp/grub-x86_64-xen.bin'" phy:/dev/xen/guest,xvda,w
guest far "vif = ['script=$tmp/vif-route,ip=198.51.100.9']" phy:/dev/vg/template,xvda,w

echo 'one that is refused does not stop the others'
fails 1 at a xen-domctl enroll --best-effort "$tmp/mail.cfg" "$tmp/odd.cfg" "$tmp/shop.cfg" "$tmp/far.cfg"
says 'odd: leave out .on_crash'
says "1 of 4 files are not enrolled: $tmp/odd.cfg\$"
equal 'who is warned' "$(sed -n 's/^xen-domctl: \([a-z]*\): .*\(PV guest\|is routed\).*/\1 \2/p' "$tmp/err" | xargs)" 'shop PV guest far is routed'
advice=$(sed -n "s/.*\`\(xen-domctl set shop .*\)' makes it PVH.*/\1/p" "$tmp/err" | sed "s|/usr/lib/grub-xen|$tmp|")
equal 'the domains' "$(at b xen-domctl list --cluster --json | jq -r .name | sort | xargs)" 'far mail shop'
echo "name = (" >"$tmp/broken.cfg"
fails 2 at a xen-domctl enroll "$tmp/broken.cfg" "$tmp/odd.cfg"

echo 'the stored text says outright what is meant, and the second time changes and says nothing'
before=$(stored mail && stored shop)
fails 0 at a xen-domctl enroll "$tmp/mail.cfg" "$tmp/shop.cfg" far
! grep 'PV guest\|is routed' "$tmp/err" || fail 'it is said again'
fails 0 at a xen-domctl enroll mail shop
equal 'the files' "$(stored mail && stored shop)" "$before"
equal 'their last lines' "$(stored mail | tail -n 1), $(stored shop | tail -n 1)" 'on_crash = "destroy", type = "pv"'

echo 'the cluster restarts after a crash, and not xl; also if the file is named'
for named in mail "$tmp/mail.cfg"; do
    fails 0 at a xen-domctl create "$named"
    ! grep differs "$tmp/err" || fail 'the file counts as changed'
    grep -x 'on_crash = "destroy"' "$tmp/a/run/mail.cfg"
    at a xen-domctl destroy mail
done

echo 'the advice makes the guest PVH'
at a sh -c "$advice"
at a xen-domctl create shop
grep -x 'type = "pvh"' "$tmp/a/run/shop.cfg"
grep -x "kernel = \"$tmp/grub-i386-xen_pvh.bin\"" "$tmp/a/run/shop.cfg"
