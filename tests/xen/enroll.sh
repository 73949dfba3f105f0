#!/bin/sh
# `xen-domctl enroll' refuses a domain that could not run on another host, or that would take others their place.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
[ -x "$BIN/xen-keeper" ] || skip "needs xen-keeper in $BIN"
for host in a b; do
    # shellcheck disable=SC2016 # expanded by that sh
    start "keeper-$host.log" at $host sh -c 'echo $$ >"$1/keeper.pid"; XEN_KEEPER_RUN=$1/keeper exec xen-keeper' sh "$tmp/$host"
    cleanup "end \"\$(cat '$tmp/$host/keeper.pid')\""
done
reported() { ask a "{\"id\":1,\"op\":\"get\",\"key\":\"xen/host/$(address "$1")\"}" | grep -q '"room'; }
for host in a b; do wait_for 30 reported $host; done

# refused WHY LINE DISK [OPTION...]: a domain file with that line and that disk is refused for that reason.
refused() {
    why=$1
    guest x "$2" "$3"
    shift 3
    fails 1 at a xen-domctl enroll "$tmp/x.cfg" "$@"
    says "$why"
    ask a '{"id":1,"op":"get","key":"xen/domain/x"}' | grep -q '"entry":null' || fail 'x is enrolled nevertheless'
}
ip -n "$(ns a)" link add only-a type bridge
refused "no other host has the bridge only-a" "vif = ['bridge=only-a']" phy:/dev/vg/spare,xvda,w
refused "its disk $tmp/vmlinuz may be missing on other hosts" '' "phy:$tmp/vmlinuz,xvda,w"
# shellcheck disable=SC2016 # that is the text
refused 'leave out `on_crash = "preserve"' 'on_crash = "preserve"' phy:/dev/vg/spare,xvda,w
refused 'leave out `on_reboot = "destroy"' 'on_reboot = "destroy"' phy:/dev/vg/spare,xvda,w
refused 'standby needs raid1 volumes, and /dev/vg/spare is not one' '' phy:/dev/vg/spare,xvda,w --standby
refused 'none that is read-only' '' phy:/dev/vg/spare,xvda,r --standby
refused 'too long to be enrolled: .* of 15360 bytes' "# $(head -c 16000 /dev/zero | tr '\0' x)" phy:/dev/vg/spare,xvda,w
refused "nohost: not one of the cluster's nodes" '' phy:/dev/vg/spare,xvda,w --prefer nohost
refused "--apart: . db' is not a domain name" '' phy:/dev/vg/spare,xvda,w --apart 'web, db'
refused '--reset apart takes the option back' '' phy:/dev/vg/spare,xvda,w --apart ''

echo 'a domain that was started with xl alone would run twice'
guest x '' phy:/dev/vg/spare,xvda,w
at a "$top/tests/lib/mocks/xl" create "$tmp/x.cfg"
refused 'x: runs here, with id 1, and was not started by xen-domctl' '' phy:/dev/vg/spare,xvda,w
at a "$top/tests/lib/mocks/xl" destroy 1

echo 'a bridge that the other host has as well is no obstacle'
ip -n "$(ns b)" link add only-a type bridge
guest web "vif = ['bridge=only-a']" phy:/dev/vg/template,xvda,w
has_it() { ! ask a "{\"id\":1,\"op\":\"get\",\"key\":\"xen/host/$(address b)\"}" | grep -q only-a; }
wait_for 20 has_it
at a xen-domctl create "$tmp/web.cfg"
at a xen-domctl enroll "$tmp/web.cfg"
state() { at b xen-domctl list --cluster --json | jq -r 'select(.name == "web").kept'; }
equal "state" "$(state)" up

echo 'a bridge that only the other host has is needed, but not a bridge or an MTU that no host has'
ip -n "$(ns b)" link add only-b type bridge
guest web "vif = ['bridge=only-a, mtu=9000', 'bridge=only-b, mtu=9000', 'bridge=nowhere']" phy:/dev/vg/template,xvda,w
at a xen-domctl unenroll web
needed() {
    at a xen-domctl enroll --best-effort "$tmp/$1.cfg" >&2
    at a cluster-stat keys "xen/domain/$1" --json | jq -r '.value | fromjson | .needs[] | select(.kind != "file").name' | xargs
}
for time in first second; do equal "its needs at the $time enrolment" "$(needed web)" 'only-a only-b'; done

echo 'that bridge stays needed while its host does not answer'
kill -STOP "$(cat "$tmp/b/keeper.pid")"
guest web "vif = ['bridge=only-b']" phy:/dev/vg/template,xvda,w
needs=$(needed web)
kill -CONT "$(cat "$tmp/b/keeper.pid")"
equal 'its needs' "$needs" only-b

echo 'and it is needed by an enrolled domain that gets a card on it'
guest x '' phy:/dev/vg/spare,xvda,w
at a xen-domctl create "$tmp/x.cfg"
equal 'its needs before' "$(needed x)" ''
guest x "vif = ['bridge=only-b']" phy:/dev/vg/spare,xvda,w
equal 'its needs' "$(needed x)" only-b
at a xen-domctl unenroll x
at a xen-domctl destroy x
guest web "vif = ['bridge=only-a']" phy:/dev/vg/template,xvda,w
at a xen-domctl unenroll web
at a xen-domctl enroll "$tmp/web.cfg"

echo 'an enrolment that was interrupted is completed by the next one'
draft=$(ask a '{"id":1,"op":"get","key":"xen/domain/web"}' |
    jq '.ok.key.entry.value | fromjson | .state = "stopped" | .why = "its enrolment was interrupted" | tojson')
ask a "{\"id\":1,\"op\":\"put\",\"key\":\"xen/domain/web\",\"value\":$draft}" >"$tmp/out"
stopped() { [ "$(state)" = stopped ]; }
wait_for 20 stopped
at a xen-domctl enroll "$tmp/web.cfg"
equal "state" "$(state)" up

echo "a copy of another domain's file is refused"
guest own "vif = ['mac=00:16:3e:00:00:01']
uuid = '11111111-2222-3333-4444-555555555555'" phy:/dev/xen/guest,xvda,w
# copies_refused WHO: files with the volume, the address or the UUID of the domain own.
copies_refused() {
    refused "its volume xen/guest belongs to own, which is $1" '' phy:xen/guest,xvda,w
    refused "its MAC address 00:16:3e:00:00:01 is that of own, which is $1" "vif = ['mac=00:16:3E:00:00:01']" phy:vg/spare,xvda,w
    refused "uuid.* is that of own, which is $1" "uuid = '11111111-2222-3333-4444-555555555555'" phy:vg/spare,xvda,w
}
at a xen-domctl create "$tmp/own.cfg"
copies_refused "on $(address a)"
at a xen-domctl enroll "$tmp/own.cfg"
at a xen-domctl destroy own
copies_refused enrolled
at a xen-domctl unenroll own

echo 'the options stay when it is enrolled again, and nothing forgets them without a word'
options="--prefer $(address a) --apart twin --class 1 --delay 9 --probe 127.0.0.1:9"
# shellcheck disable=SC2086 # a list of options
fails 0 at a xen-domctl enroll "$tmp/web.cfg" $options
says 'twin. only when that domain is enrolled too'
fails 0 at a xen-domctl enroll "$tmp/web.cfg"
says "web: is enrolled with $options;"
fails 0 at b xen-domctl enroll web --reset probe
fails 0 at a xen-domctl unenroll web
says "web: the cluster forgets ${options% --probe*}$"

echo "a host's device is no reason to refuse, but to warn"
{ cat "$tmp/web.cfg" && echo 'pci = ["03:00.0"]'; } >"$tmp/card.cfg"
fails 0 at a xen-domctl enroll "$tmp/card.cfg"
says 'pci. names devices of a host'

echo 'a domain that a person stops while it is being enrolled stays stopped'
guest late "ramdisk = '$tmp/key'" phy:/dev/vg/spare,xvda,w
at a xen-domctl create "$tmp/late.cfg"
kill -STOP "$(cat "$tmp/b/keeper.pid")"
start err at a xen-domctl enroll "$tmp/late.cfg"
is_drafted() { at a cluster-stat keys xen/domain/late | grep -q interrupted; }
wait_for 10 is_drafted
at a xen-domctl destroy late
kill -CONT "$(cat "$tmp/b/keeper.pid")"
! wait "$pid" || fail 'it is to run again'
says 'somebody else has just'
at a xen-domctl unenroll late

echo 'a host without Xen can enroll it too'
at b env XL=/nonexistent xen-domctl enroll "$tmp/web.cfg"

echo 'a deleted domain leaves no record of its copies'
ask a '{"id":1,"op":"put","key":"xen/copies/old","value":"{\"generation\":1,\"copies\":[]}"}' >"$tmp/out"
at a xen-domctl copies old --forget
fails 1 at a xen-domctl copies old --forget
says 'old: there is no record of its copies'

echo 'two domains cannot both grow into the memory that one of them needs after a failover'
guest two '' phy:/dev/xen/guest,xvda,w
at b xen-domctl create "$tmp/two.cfg"
at b xen-domctl enroll "$tmp/two.cfg"
at a xen-domctl mem-set web 2200
fails 1 at b xen-domctl mem-set two 2200
says 'two: not changed: .*would fit on no host'
at a xen-domctl mem-set web 64
at b xen-domctl destroy two
at b xen-domctl unenroll two

echo 'every domain keeps its place'
guest big 'maxvcpus = 1' phy:/dev/xen/guest,xvda,w
sed -i 's/memory = 64/memory = 3000/' "$tmp/big.cfg"
at a xen-domctl create "$tmp/big.cfg"
at a xen-domctl enroll "$tmp/big.cfg"

echo 'a domain is not to blame when there is too little memory for it'
sed 's/big/y/; s/3000/5000/; s|xen/guest|vg/spare|' "$tmp/big.cfg" >"$tmp/y.cfg"
at a xen-domctl enroll --best-effort "$tmp/y.cfg"
fails 1 at a xen-domctl create --kept y
says 'y: needs 5041 MiB, and [0-9]* MiB are free on this host'

echo 'nor when somebody interrupts its start'
# Only this command finds enough memory, so no keeper starts the domain first.
: >"$tmp/a/xl/hold-create"
start create.log at a env XL_MEMORY=9000 sh -c "echo \$\$ >'$tmp/create.pid'; exec xen-domctl create --kept y"
creating=$pid
wait_for 10 test -e "$tmp/a/xl/at-create"
kill -INT "$(cat "$tmp/create.pid")"
status=0
wait "$creating" || status=$?
rm "$tmp/a/xl/hold-create"
equal "exit status" "$status" 2
at a xen-domctl unenroll y

echo 'a domain that prefers another host is proposed for a move, and stays'
at a xen-domctl enroll "$tmp/big.cfg" --prefer "$(address b)"
at a xen-domctl balance --dry-run >"$tmp/out"
grep -q "^big  *$(address a)  *$(address b)  *$(address b) is preferred" "$tmp/out" || fail "$(cat "$tmp/out")"

echo 'a maintenance is told what it costs, and more memory is refused if it would cost a place'
fails 0 at a xen-domctl maintenance "$(address b)" on
says "without $(address b): the other hosts have no majority"
at a xen-domctl maintenance "$(address b)" off
fails 1 at a xen-domctl mem-set web 2000
says "web: not changed: .*would fit on no host if $(address a) were lost"
at a xen-domctl mem-set web 80

echo 'the order of starts is kept, and the account of a period'
at a xen-domctl enroll "$tmp/web.cfg" --class 2 --delay 7
equal 'class and delay' "$(at a cluster-stat keys xen/domain/web --json | jq -c '.value | fromjson | [.class, .delay]')" '[2,7]'
counted() { at a cluster-stat availability --json "$@" | jq 'select(.domain == "web").seconds'; }
is_older() { [ "$(counted)" -gt 1 ]; }
wait_for 30 is_older
equal 'seconds since a second ago' "$(counted --since 1s)" 1

echo 'a domain that would take others their place is refused'
sed 's/big/x/; s/3000/2000/; s|xen/guest|vg/spare|' "$tmp/big.cfg" >"$tmp/x.cfg"
fails 1 at a xen-domctl enroll "$tmp/x.cfg"
says "x: not enrolled: .*would fit on no host if $(address a) were lost.*; --best-effort reserves no failover memory for x"
at a xen-domctl enroll --best-effort "$tmp/x.cfg"
