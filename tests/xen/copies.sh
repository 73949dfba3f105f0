#!/bin/sh
# What xen-domctl does with the mirrored and unmirrored volumes of a domain. This test writes the records that vg-keeper
# would write; tests/lab/copies.sh has the real vg-keeper and real gates.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
export VG_KEEPER_LOCK="$tmp/vg-keeper.lock"
. "$top/tests/lib/xen-hosts.sh"
requires python3
exec 7>"$VG_KEEPER_LOCK"
flock 7
start_receive a
VG_KEEPER_LOCK=$tmp/none
start_receive b
VG_KEEPER_LOCK=$tmp/vg-keeper.lock
mkdir -p "$tmp/vg"
m0=vg/${domain}_mirror0 m1=vg/${domain}_mirror1

# record FILTER: change the record of web with jq.
record() {
    value=$(ask a '{"id":1,"op":"get","key":"xen/copies/web"}' | jq ".ok.key.entry.value | fromjson | $1 | tojson")
    ask a "{\"id\":1,\"op\":\"put\",\"key\":\"xen/copies/web\",\"value\":$value}" >"$tmp/out"
}
prints() { grep -q -- "$1" "$tmp/out" || fail "not printed: $1: $(cat "$tmp/out")"; }
lacks() { ! grep -q -- "$1" "$tmp/out" || fail "printed: $1: $(cat "$tmp/out")"; }
enroll() { at a xen-domctl enroll --best-effort "$tmp/web.cfg" >"$tmp/out"; }
# gates HOST VOLUMES: since the last check, one call has put gates in front of these volumes.
gates() {
    equal "gates on $1" "$(cat "$tmp/vg/gates-$1")" "$2"
    rm "$tmp/vg/gates-$1"
}
# move FROM TO: move web, and wait until the target has finished.
move() {
    at "$1" xen-domctl migrate web "$(address "$2")"
    flock "$tmp/$2/run/web.lock" true
}
truncate -s 1M "$tmp/vg/data-spare"

echo 'unmirrored and shared volumes get gates where vg-keeper runs, at each start and after a move'
guest web 'disk_timeouts = [ "xvda=60" ]' phy:/dev/vg/spare,xvda,w phy:/dev/vg/template,xvdb,r
at a xen-domctl create "$tmp/web.cfg"
equal timeouts "$(ask a '{"id":1,"op":"get","key":"xen/copies/web"}' | jq -c '[.ok.key.entry.value | fromjson.singles[].timeout]')" '[60,null]'
gates a 'vg/spare vg/template'
move a b
[ ! -e "$tmp/vg/gates-b" ] || fail 'there are gates without vg-keeper'
move b a
gates a 'vg/spare vg/template'
at a xen-domctl destroy web
ask a '{"id":1,"op":"get","key":"xen/copies/web"}' | jq -e '.ok.key | . != null and .entry == null'

echo 'a domain that started without vg-keeper may have a mirror, and gets no gates by a move'
at b env VG_KEEPER_LOCK="$tmp/none" xen-domctl create "$tmp/web.cfg"
move b a
[ ! -e "$tmp/vg/gates-a" ] || fail 'there are gates without a record'
at a xen-domctl destroy web
at a xen-domctl create "$tmp/web.cfg"
gates a 'vg/spare vg/template'

echo 'a host with such a volume may not be switched off'
record ".singles[0].home = \"$(address b)\" | .singles[1].home = \"$(address a)\""
at a xen-domctl maintenance "$(address b)" on
fails 1 at a xen-domctl maintenance "$(address b)"
prints "web: vg/spare has no mirror, and is on this host's disks"
lacks vg/template
at a xen-domctl destroy web
at a xen-domctl maintenance "$(address b)"
at a xen-domctl maintenance "$(address b)" off

echo 'enroll says what a guest needs to heal, before the domain runs'
guest web '' "phy:/dev/$m0,xvda,w" "phy:/dev/$m1,xvdb,w" phy:/dev/vg/spare,xvdc,w
truncate -s 1M "$tmp/vg/data-${m0#vg/}" "$tmp/vg/data-${m1#vg/}"
at a xen-domctl create "$tmp/web.cfg"
gates a "$m0 $m1 vg/spare"
data "$m0" 1.2-0
data "$m1" 1.2-1
enroll
prints 'web: has made a mirror after its start'
at a xen-domctl destroy web
enroll
lacks 'after its start'
prints 'web: no mirror is seen on vg/spare$'
prints "web: is mirrored on $m0, $m1"
prints 'mdadm --grow --bitmap=internal'
prints 'web: has not been seen to heal by itself'
lacks partitions
data "$m0" gpt-0
data "$m1" gpt-1
enroll
prints "web: some partitions of $m0, $m1 are in no mirror"
lacks bitmap
at a xen-domctl create web
gates a "$m0 $m1 vg/spare"
record '.copies[1].taken_back = false'
enroll
prints 'web: does not heal by itself'
prints 'POLICY action=re-add'
record '.copies[1].taken_back = true'
enroll
prints 'web: heals by itself'
lacks POLICY

echo 'a mirrored domain moves only to a host with vg-keeper'
fails 1 at a xen-domctl migrate web "$(address b)"
says 'vg-keeper, which keeps them, does not run on'
stop_receive b TERM
start_receive b

echo 'the host with the only current copy gets no maintenance'
record ".copies[0].home = \"$(address b)\" | .copies[1] += {current: false, fill: {percent: 40, noted: 120}}"
fails 1 at a xen-domctl maintenance "$(address b)" on
says "only $m0, on this host's disks, has all its data ($m1 is 40% filled, 3m00s left)"
at a xen-domctl copies >"$tmp/out"
prints "$m1 * old .*; 40% filled, 3m00s left$"

echo 'a domain moves without a copy that was let go, and without one that it has not got'
move a b
equal 'detached disks' "$(cat "$tmp/a/xl/detached")" xvdb
equal 'volumes on the source' "$(volumes a)" ''
gates b "$m0 vg/spare"
move b a
gates a "$m0 vg/spare"

echo 'a mirror without its superblocks, or with other modes, starts only after a person has given it up'
at a xen-domctl destroy web
for half in "$m0" "$m1"; do truncate -s +4M "$tmp/vg/data-${half#vg/}" && dd if=/dev/zero of="$tmp/vg/data-${half#vg/}" count=1 conv=notrunc status=none; done
fails 1 at a xen-domctl create web
says "is on $m0, and no md superblock is found there"
cp "$tmp/web.cfg" "$tmp/whole.cfg"
guest web '' "phy:/dev/$m0,xvda,w!" "phy:/dev/$m1,xvdb,w!"
fails 1 at a xen-domctl create "$tmp/web.cfg"
says 'must be a clustered volume with the mode w'
at a xen-domctl unenroll web
record '.copies[0].current = true | .copies[1].current = false | .copies[1].resync = false'
fails 0 at a xen-domctl copies --forget web
says "$m1 lacks the writes since .*; in sync: $m0"
at a xen-domctl create "$tmp/whole.cfg"
at a xen-domctl destroy web

echo 'copies are recorded before the first start, and an old one stays old under another name'
data "$m0" 1.2-0
data "$m1" 1.2-1
at a xen-domctl copies --record "$tmp/whole.cfg"
record '.copies[0].current = false'
guest www '' "phy:/dev/$m0,xvda,w"
fails 1 at a xen-domctl create "$tmp/www.cfg"
says "$m0 is one copy in the mirror of web"
guest www '' "phy:/dev/$m0,xvda,w" "phy:/dev/$m1,xvdb,w"
at a xen-domctl create "$tmp/www.cfg" 2>"$tmp/err"
says "starts without $m0"
at a xen-domctl destroy www

echo 'a half that was removed, or that the file does not name, leaves a degraded mirror'
: >"$tmp/vg/removed-${m0#vg/}"
at a xen-domctl create "$tmp/www.cfg" 2>"$tmp/err"
says "starts without $m0: its volume was removed"
at a xen-domctl destroy www
guest www '' "phy:/dev/$m1,xvdb,w"
at a xen-domctl create "$tmp/www.cfg"
at a xen-domctl enroll --best-effort "$tmp/www.cfg"
at a cluster-stat >"$tmp/out"
prints "www has a degraded mirror on $m1"
prints 'www .* 1/2 '
