#!/bin/sh
# vgck --accept-stale gives a rebuilt copy its former extents back only if a person insists, and never as a copy in sync.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lvm.sh"
. "$top/tests/lib/lvm-steps.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/reach.sh"

conf 2
states_in_memory
join 1
join 2
quorate 1 2
new_disk a 32M && a=$disk
new_disk b 32M && b=$disk
new_disk d 32M && d=$disk
id_of() { field lvs -a -o vg_uuid,lv_uuid "v/$1" | tr -d ' -'; }
states() { field lvs -a -o lv_name,copy_state -S 'lv_name=~"^h|image"' v | tr -d ']['; }
put() { ctl 1 "$(jq -cn --arg key "$1" --arg value "$2" '{ id: 1, op: "put", $key, $value }')" >"$tmp/out"; }
value() { cluster-stat keys "$1" --json | jq -c '.value | fromjson'; }
# halves DOMAIN HOME VOLUME VOLUME: the record of a guest whose halves are in sync. The last one is on node HOME.
halves() {
    put "xen/copies/$1" "$(jq -cn --arg a "$3" --arg i "$(id_of "$3")" --arg b "$4" --arg j "$(id_of "$4")" --arg home "$net.$2" '
        { generation: 1, copies: [{ volume: "v/\($a)", id: $i }, { volume: "v/\($b)", id: $j, $home }] }
        | .copies[] += { array: "1", current: true }')"
}

sees 1 "$a" "$b" "$d"
ours vgcreate -q -s 1M v "$a" "$b" "$d"
for name in h0 h2 h4 h6; do create $name v "$a"; done
for name in h1 h3 h5; do create $name v "$b"; done
create raid -m 1 v "$a" "$b"
halves web 2 h0 h1
halves idle 2 h2 h3
raid=$(id_of raid) other=$(id_of h2)

# A leg moves, and a half is rebuilt and comes into sync. The repair of a leg would need device-mapper.
dd if="$b" of="$tmp/b.before" bs=1M count=1 iflag=direct status=none
ours pvmove -q -n raid "$b" "$d" >/dev/null 2>&1
dd if="$tmp/b.before" of="$b" bs=1M oflag=direct status=none
sees 1 "$a" "$d"
ours lvconvert -q -y --repair v/h1 "$d" 2>/dev/null
halves web 1 h0 h1
create new v
halves young 1 h6 new
# The record of a rebuild by an older version, which lists no moved volumes.
halves older 1 h4 h5
reaches 1 "$a" "$d"
reaches 2 "$b"

echo 'not while a member reads the newer metadata'
denied "That disk works on $net.1" vgck --updatemetadata --accept-stale --yes v

echo 'not while another host has a volume active'
reaches 1
sticky() { ctl 1 "{\"id\":1,\"op\":\"$1\",\"resource\":\"$other\",\"sticky\":true${2-}}" >"$tmp/out"; }
sticky lock ',"mode":"EX","note":"v/h2"'
at 2 denied "v/h2 is active on $net.1" vgck --updatemetadata --accept-stale --yes v
sticky unlock

echo 'it says what is lost, and asks'
before=$(states)
denied 'gone for good' vgck --updatemetadata --accept-stale v </dev/null
says 'v/h1 goes back to its former extents'
says 'v/new is not in the older metadata'
ours vgck --test --updatemetadata --accept-stale v 2>"$tmp/err"
says 'v/h1 goes back'
equal 'the copies' "$(states)" "$before"

echo 'the former extents are stale, and the other copies stay in sync'
ours vgck -q --updatemetadata --accept-stale --yes v 2>"$tmp/err"
sees 2 "$a" "$b" "$d"
can_start
equal 'the copies' "$(states)" \
    'h0 current h1 old h2 current h3 current h4 current h5 old h6 current raid_rimage_0 current raid_rimage_1 old'
equal 'full resyncs' "$(value xen/copies/web | jq -c '[.copies[].overwrite]')$(value "xen/mirrors/$raid" | jq -c '[.legs[].rebuild]')" \
    '[null,true][false,true]'
