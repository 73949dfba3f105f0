#!/bin/sh
# show, set and remove, typed on a host that does not have the domain. tests/lab/changes.sh has grow and real volumes.
# Slow.
# shellcheck disable=SC2016 # commands for other shells
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
requires_root
says() { grep -q -- "$1" "$tmp/err" || fail "not said: $1: $(cat "$tmp/err")"; }
shown() { on 2 xen-domctl show web --json | jq -c "$1"; }
# sets ARGUMENT...: changes something the first time, and nothing the second time.
sets() {
    for wanted in true false; do equal "changed by set $*" "$(on 2 xen-domctl set web --json "$@" | jq .changed)" $wanted; done
}
# devices HOST KIND: the names of its disks or the addresses of its cards, as xl has them.
devices() { awk -v kind="$2" '$1 == kind { print kind == "disk" ? $2 : $3 }' "$tmp/h$1"/xl/devices-* | xargs; }

cluster_of 3
receive 1
guest web 128 vg/spare
echo '# the shop' >>"$tmp/web.cfg"
on 1 xen-domctl create "$tmp/web.cfg"
wait_for 20 on 2 xen-domctl show web
fails 1 on 2 xen-domctl set web memory=64
says 'is not enrolled'
on 1 xen-domctl enroll "$tmp/web.cfg"
equal 'at first' "$(shown '[.state, .host, .memory, .disks, .differences]')" "[\"up\",\"$net.1\",128,[\"phy:/dev/vg/spare,xvda,w\"],[]]"

echo 'an enrolment of version 0.1 gets its list of volumes'
enrolment() { on 2 cluster-stat keys xen/domain/web --json | jq -c '.value | fromjson'; }
has_volumes() { [ "$(enrolment | jq -c .volumes)" = "$1" ]; }
ctl 2 "$(enrolment | jq -c '{id: 1, op: "put", key: "xen/domain/web", value: del(.volumes) | tojson}')" | grep -q '"ok"'
wait_for 20 has_volumes '["vg/spare"]'

echo 'a change that does not last is shown, and set takes it back'
on 1 xen-domctl mem-set web 100
on 2 xen-domctl show web | grep -x 'differs  *memory: runs with 100, enrolled with 128'
sets memory=128
equal 'memory' "$(cat "$tmp/h1/xl/size-web")" 128

echo 'what Xen can change at once'
on 3 "$tools/vg-tool" lvchange -aey vg/template
fails 2 on 2 xen-domctl set web --add-disk phy:vg/template,xvdb,w
equal 'disks after one could not be attached' "$(shown '.disks | length')" 1
on 3 "$tools/vg-tool" lvchange -an vg/template
on 2 "$tools/vg-tool" lvchange -aey vg/template
mac=aa:00:00:00:00:07
sets memory=96 --class 2 --add-disk phy:vg/template,xvdb,w --add-vif "mac=$mac,bridge=lo" --add-vif model=e1000,bridge=lo
equal 'the running domain' "$(cat "$tmp/h1/xl/size-web") $(devices 1 disk) $(devices 1 nic | wc -w)" '96 xvda xvdb 2'
equal 'shown' "$(shown '[.rules, .differences]')" '["--class 2",[]]'
for system in windows ''; do
    sets guest_os=$system
    equal 'what waits for the next start' "$(shown .differences)" '[]'
done
sets --remove-vif model=e1000
equal 'cards' "$(devices 1 nic)" $mac

echo 'a disk that the guest does not give up stays enrolled'
: >"$tmp/h1/xl/fail-block-detach"
fails 2 on 2 xen-domctl set web --remove-disk xvdb
says 'unmount it in the guest'
equal 'disks' "$(shown '.disks | length')" 2
rm "$tmp/h1/xl/fail-block-detach"

echo 'what is refused changes nothing'
file=$(on 2 xen-domctl show --file web)
fails 1 on 2 xen-domctl set web memory=8g --add-vif bridge=lo,model=rtl8139
says 'fits on no host\|would fit on no host'
fails 2 on 2 xen-domctl set web --add-disk phy:vg/none,xvdc,w
fails 1 on 2 xen-domctl set web memroy=512
says 'not changed: .* does not know .memroy'
fails 2 on 2 xen-domctl set web memory=
fails 1 on 2 xen-domctl set web on_crash=restart
equal 'the file' "$(on 2 xen-domctl show --file web)" "$file"
echo "$file" | grep -qx '# the shop' || fail 'a comment is lost'

echo 'the rest waits for the next start, and a failover has it all'
sets memory=256 vcpus=2
equal 'what differs' "$(shown '.differences | map(.key)')" '["memory","vcpus"]'
on 2 xen-domctl set web --prefer "$net.2"
: >"$tmp/h2/xl/hold-create"
power_cut 1
wait_for 60 test -e "$tmp/h2/xl/at-create"
start set.log on 2 xen-domctl set web memory=200
has_changed() { [ "$(shown .memory)" = 200 ]; }
wait_for 20 has_changed
rm "$tmp/h2/xl/hold-create"
wait "$pid" || fail "set has not waited for the start: $(cat "$tmp/set.log")"
equal 'after a failover' "$(cat "$tmp/h2/xl/size-web") $(devices 2 disk) $(devices 2 nic) $(shown .differences)" "200 xvda xvdb $mac []"
sets --remove-disk xvdb
equal 'disks' "$(devices 2 disk) $(ls "$tmp/vg"/template.* 2>/dev/null)" 'xvda '

echo 'a domain whose volumes are gone is shown, changed and mended'
on 2 xen-domctl set web --add-disk phy:vg/template,xvdb,w --add-disk phy:xen/guest,xvdc,w
for vdev in xvdb xvdc; do on 2 xen-domctl block-detach web $vdev; done
# The second one is the last volume of its group.
touch "$tmp/vg/removed-template" "$tmp/vg/removed-guest"
equal 'disks' "$(shown '.disks | length')" 3
sets --class 3
sets --remove-disk xvdc
has_volumes '["vg/spare","vg/template"]' || fail "nothing would warn of the lost volume: $(enrolment)"
fails 2 on 2 xen-domctl set web --add-disk phy:vg/template,xvdd,w
on 2 xen-domctl shutdown web
sets --remove-disk xvdb
# without_bridges HOST COMMAND...
without_bridges() { on "$1" unshare -m sh -c 'mount -t tmpfs none /sys/class/net && shift && exec "$@"' sh "$@"; }
without_bridges 2 xen-domctl set web --class 2
equal 'the bridges that it needs, after a change on a host without them' "$(enrolment | jq -c '[.needs[] | select(.kind == "bridge").name]')" '["lo"]'
echo 'what all hosts have lost does not keep it from being changed'
end "$(cat "$tmp/h3/keeper.pid")"
without_bridges 3 sh -c 'echo $$ >"$0"; exec xen-keeper' "$tmp/h3/keeper.pid" >"$tmp/keeper3.log" 2>&1 &
is_lacked() { on 2 cluster-stat keys "xen/host/$net.3" | grep bridge; }
wait_for 20 is_lacked
without_bridges 2 xen-domctl set web --class 1
on 2 xen-domctl create web
equal 'disks' "$(devices 2 disk)" xvda

echo 'remove'
receive 2
fails 1 on 3 xen-domctl remove web
says "is on $net.2: shut it down first"
for wanted in true false; do equal 'changed by remove' "$(on 3 xen-domctl remove --force --json web | jq .changed)" $wanted; done
nowhere web || fail "web is on $(place web)"
has_no_key() { ! on 3 cluster-stat keys | cut -f 1 | grep '/web$'; }
wait_for 20 has_no_key
fails 1 on 3 xen-domctl show web
