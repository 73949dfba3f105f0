#!/bin/sh
# What a new vg-keeper takes over: the reports of the former one, and a flush that has failed before a reboot. And it answers
# for nvme-disks.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/cluster.sh"
requires jq python3 vg-keeper
for folder in /run/vg-keeper /var/lib/vg-keeper; do
    mount_point "$folder"
    mount -t tmpfs tmpfs "$folder"
    cleanup "umount -l $folder"
done
put() { ctl 1 "$(jq -nc --arg key "$1" --arg value "$2" '{id: 1, op: "put", key: $key, value: $value}')" >/dev/null; }
# has KEY FILTER: the key exists, and jq's filter is true for its value.
has() { ctl 1 "{\"id\":1,\"op\":\"get\",\"key\":\"$1\"}" | jq -e ".ok.key.entry.value | fromjson | $2" >/dev/null; }
leg() { printf '{"volume":"vg/db_rimage_%s","id":"db%s","array":"db","home":"%s","exports":["%s"],"current":%s,"disk":"","since":7,"why":""}' "$1" "$1" "$net.1" "$2" "$3"; }

conf 1
join 1
quorate 1
put lvm/groups/id '{"name":"vg","committed":7,"begun":7,"moves":1}'
put "xen/stalls/$net.1" '[{"kind":"gate","volume":"vg/gone"},{"kind":"work","volume":"vg","detail":"a bad disk"}]'
# While the host was away, db has gone on without its leg there. web has no other copy.
put xen/mirrors/db "{\"legs\":[$(leg 0 e0.1 false),$(leg 1 e0.2 true)]}"
# The leg of mail has been rebuilt on another host since.
rebuilt=$(leg 0 e2.1 true | jq -c '.id = "leg" | .home = "elsewhere" | .since = 1798000000')
put xen/mirrors/mail "{\"legs\":[$rebuilt,$(leg 1 e0.2 true | jq -c '.id = "other"')]}"
put xen/copies/web '{"generation":0,"copies":[],"singles":[{"volume":"vg/web","id":"web","exports":["e0.1"]}]}'
cp "$top/tests/golden/records/failed-flushes.json" /var/lib/vg-keeper/failed-flushes
# Without a PATH it loads no modules into this machine's kernel, and each run of vg-tool fails.
start vg-keeper.log env PATH=/nowhere VG_KEEPER_LOCK="$tmp/vg-keeper.lock" "$BIN/vg-keeper" --socket "$tmp/1.sock"

echo 'the report of a volume that is gone ends, and that of a move stays'
gate_has_ended() { ! has "xen/stalls/$net.1" 'any(.kind == "gate")'; }
wait_for 10 gate_has_ended
has "xen/stalls/$net.1" 'any(.kind == "work")' || fail 'the report of the failing move has lapsed'

echo 'the failed flush is recorded'
wait_for 10 test ! -e /var/lib/vg-keeper/failed-flushes
has xen/mirrors/db '[.legs[].rebuild] == [true, false]' || fail 'the leg that has lost writes gets no full resync'
has xen/mirrors/mail 'all(.legs[]; .current)' || fail 'a leg on another disk is stale'
has xen/unflushed/web '.disk == "sdb"' || fail 'the loss of the only copy is forgotten'

echo 'a connection that this host lacks is broken'
put "lvm/vouch/$net.1/1" "$(head -n 1 "$top/tests/golden/records/vouch.json")"
wait_for 10 has "lvm/vouch/$net.1/1" '.is_unbroken == false'
