#!/bin/sh
# A domain's configuration is resolved when it starts, and stays the same when it moves or is restored.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
start_receive b
cd "$tmp"
: >vmlinuz-1
printf 'name = "g"\r\nkernel = "%s"\r\n# B\374ro' "$tmp/vmlinuz-1" >g.cfg
at a xen-domctl create g.cfg
note=$(cat a/run/g.cfg)
at a xen-domctl migrate g "$(address b)"
equal 'after a move' "$(cat b/run/g.cfg)" "$note"

# A ramdisk that appears later is not the guest's either.
: >initrd.img-1
at b xen-domctl save g g.xen
at b xen-domctl restore g.xen
equal 'after a restore' "$(cat b/run/g.cfg)" "$note"
at b xen-domctl mem-set g 32
! grep ramdisk b/run/g.cfg || fail 'a change has added a ramdisk'
