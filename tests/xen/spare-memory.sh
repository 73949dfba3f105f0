#!/bin/sh
# A guest that is not enrolled does not get the memory that a failover needs, unless it is declared best-effort.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
requires_root
is_refused() {
    fails 1 "$@"
    grep -q "would take the memory for a failover: shop would fit on no host if $net.1 were lost; --best-effort" "$tmp/err" ||
        fail "$(cat "$tmp/err")"
}
lacks_room() { on 1 xen-domctl explain shop | grep 'is not protected: .* no other host can take shop'; }

# Each host has 4 GiB.
cluster_of 3
guest shop 2560 vg/spare
guest one 2048 vg/template
# The stand-in's volumes have no data that a save could check.
sed -i /^disk/d "$tmp/one.cfg"
guest two 2048 xen/guest
guest small 1600 vg/blenke-web-00_mirror0
on 1 xen-domctl create "$tmp/shop.cfg"
on 1 xen-domctl enroll "$tmp/shop.cfg"

echo 'one guest leaves a place, and the next is refused at once'
on 2 xen-domctl create "$tmp/one.cfg"
is_refused on 3 xen-domctl create "$tmp/two.cfg"
nowhere two || fail "two is on $(place two)"

echo 'so is a guest that moves to the last place, or grows there'
on 2 xen-domctl create "$tmp/small.cfg"
is_refused on 2 xen-domctl migrate one "$net.3"
on 2 xen-domctl destroy small
sed -i 's/1600/1024/' "$tmp/small.cfg"
on 3 xen-domctl create "$tmp/small.cfg"
is_refused on 3 xen-domctl mem-set small 2048
on 3 xen-domctl destroy small

echo 'the memory of a guest that has gone is free at once, and then the guest cannot come back'
on 2 xen-domctl save one "$tmp/one.xen"
on 2 xen-domctl release one
on 3 xen-domctl create "$tmp/two.cfg"
is_refused on 2 xen-domctl restore "$tmp/one.xen"

echo 'as best-effort it can, and from then on the enrolled guest is not called protected'
on 2 xen-domctl restore --best-effort "$tmp/one.xen"
fails 0 lacks_room

echo 'while N+1 does not hold, nothing more is refused'
on 3 xen-domctl create "$tmp/small.cfg"
