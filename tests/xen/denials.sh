#!/bin/sh
# A fenced host is denied at the AoE target of a third host before its domain starts elsewhere, and admitted when it has
# joined again.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
. "$top/tests/lib/aoe.sh"
# vg-keeper and the target have their files in these folders.
for folder in /run/aoe-vblade /var/lib/vg-keeper; do
    mount_point "$folder"
    mount -t tmpfs tmpfs "$folder"
    cleanup "umount -l $folder"
done
export VG_KEEPER_LOCK="$tmp/vg-keeper.lock"
# vg_keeper: starts that of host 3, which has the target.
vg_keeper() {
    # Without a PATH it loads no modules into this machine's kernel.
    start "vg-keeper-$(date +%s%N).log" env PATH=/nowhere "$BIN/vg-keeper" --socket "$tmp/3.sock"
    vg_keeper=$pid
}
put() { ctl 2 "$(jq -nc --arg key "$1" --arg value "$2" '{id: 1, op: "put", key: $key, value: $value}')"; }
denied() { ctl 2 "{\"id\":1,\"op\":\"get\",\"key\":\"xen/denials/$net.3\"}" | jq -ec '.ok.key.entry.value | fromjson.hosts | keys'; }
nobody_is_denied() { [ "$(denied)" = '[]' ]; }
hangs() { grep -q 'fenced hosts may still write here' "$tmp"/vg-keeper-*.log; }

fence_conf 3 "keyfile=\"$tmp/key\""
for number in 1 2 3; do
    mkdir -p "$tmp/h$number/xl/domains" "$tmp/vg"
    power "$number"
done
quorate 1 2 3
truncate -s 1M "$tmp/vg/data-spare" "$tmp/other" "$tmp/barred" "$tmp/unrelated"
printf '7 %s eth1 %s\n' 3 "$tmp/vg/data-spare" 4 "$tmp/other" 5 "$tmp/barred" >"$tmp/exports"
serve aoe-vblade --config "$tmp/exports" --control /run/aoe-vblade/7.sock
target=$pid
ask "{\"request\":\"deny\",\"export\":\"e7.5\",\"mac\":\"$mac\"}" /run/aoe-vblade/7.sock
vg_keeper
wait_for 10 nobody_is_denied
guest web 64 vg/spare
on 1 xen-domctl create "$tmp/web.cfg"
# This is what the keepers of host 1 would write. The client's namespace stands for its network card.
put "xen/host/$net.1" "{\"macs\":[\"$(echo "$mac" | tr -d :)\"]}"
put xen/copies/web "{\"generation\":0,\"copies\":[],\"singles\":[
    {\"volume\":\"vg/spare\",\"id\":\"vgidspareid\",\"home\":\"$net.3\",\"exports\":[\"e7.3\",\"e7.5\"]}]}"
equal 'a write' "$(written 03 0700 a)" 41000040

echo 'no start while the target hangs'
kill -STOP "$target"
power_cut 1
wait_for 20 free 2 D_web
fails 1 on 2 xen-domctl create "$tmp/web.cfg"
grep -q "vg/spare: the targets of $net.3 may still take writes of $net.1" "$tmp/err" || fail "$(cat "$tmp/err")"
wait_for 10 hangs

echo 'the start waits for the denial, but not for a target with other disks'
serve aoe-vblade --control /run/aoe-vblade/8.sock 8 0 eth1 "$tmp/unrelated"
kill -STOP "$pid"
on 2 xen-domctl create "$tmp/web.cfg" &
kill -CONT "$target"
wait $!
kill -CONT "$pid"
equal 'denied hosts' "$(denied)" "[\"$net.1\"]"
equal 'a write of the fenced host' "$(written 03 0700 b eth1 300)" ''
equal 'a write to a disk without domains' "$(written 04 0700 b)" 41000040

echo 'the next vg-keeper admits the host, but not where a person has denied it'
kill -KILL "$vg_keeper"
wait "$vg_keeper" || :
vg_keeper
power 1
wait_for 20 nobody_is_denied
equal 'a write after the return' "$(written 03 0700 c)" 41000040
equal 'a write that a person has denied' "$(written 05 0700 c eth1 300)" ''
