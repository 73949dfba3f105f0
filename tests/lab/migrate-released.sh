#!/bin/sh
# A guest moves to a host with the released xen-domctl, and back. This needs no emulated hosts, but a second build.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/released.sh"
released 8502d55 aoe-vblade cluster-join vg-keeper vg-tool xen-domctl xen-keeper
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/moving.sh"
{ head -c 32M /dev/urandom && head -c 32M /dev/zero; } >"$(memory a)"
# That version asks vg-tool for other columns, so it gets the stand-in of its own time.
mkdir "$tmp/old"
git -C "$top" show 8502d55:tests/xen/vg-tool >"$tmp/old/vg-tool"
printf '#!/bin/sh\nVG_TOOL=%s exec %s "$@"\n' "$tmp/old/vg-tool" "$old/xen-domctl" >"$tmp/old/xen-domctl"
chmod +x "$tmp"/old/*
old=$tmp/old new=$PATH

stop_receive b TERM
PATH=$old:$new
start_receive b
PATH=$new
begin
arrives
says 'stood still for .* 3 rounds of copying took 67[0-9]\{6\} bytes'

PATH=$old:$new
held a reading
[ "$(cat "$tmp/a/run/$domain.arriving")" -gt 0 ] || fail 'no memory is reserved'
release
arrives
! grep 'stood still' "$tmp/err" || fail 'that was not the released version'
