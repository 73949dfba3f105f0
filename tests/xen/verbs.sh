#!/bin/sh
# The commands that change a running domain, and the white paper's names for them.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
export VG_KEEPER_LOCK="$tmp/vg-keeper.lock"
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/xen-verbs.sh"
requires python3
exec 7>"$VG_KEEPER_LOCK"
flock 7
cd "$tmp"
ln -s "$BIN/xen-domctl" xm
xm() { at a env PATH="$top/tests/lib/mocks:$PATH" "$tmp/xm" "$@"; }
noted() { sed -n "s/^$1 = //p" "${2:-a}/run/web.cfg"; }
id() { cut -d' ' -f1 a/xl/domains/web; }
guest web "vif = [ 'bridge=lo' ]" 'phy:/dev/vg/spare,xvda,w'
xm create web.cfg

echo "xm's help, lists, and what goes to xl"
xm help | grep -q '^Usage: xm '
xm help set-mem | grep -q 'Ask a guest to use more or less memory'
equal 'help of xl' "$(xm help uptime)" 'xl help uptime'
equal 'passed' "$(xm uptime -s 'a b')" 'xl uptime -s a b'
fails 2 xm config-update web web.cfg
says '^xm: config-update: is not offered'
fails 2 xm sav web
fails 2 xm help sav
equal 'one domain' "$(xm list web | awk '{ print $1 }' | xargs)" 'Name web'
fails 1 xm list db
equal 'consoles' "$(xm consoles | xargs)" "Name ID Kind Terminal web $(id) pv /dev/pts/$(id)"

echo 'pause and unpause look at the result, and leave a domain to vg-keeper if that has paused it'
: >a/xl/fail-pause
fails 2 xm pause web
rm a/xl/fail-pause
xm pause "$(id)"
xm pause web
equal 'paused' "$(state a) $(ls a/run/web.paused)" '--p--- a/run/web.paused'
fails 1 xm save web web.xen
says 'it is paused here; xen-domctl unpause web'
xm dump-core web core
equal 'still' "$(state a) $(stat -c %a core)" '--p--- 600'
mkdir -p vg-keeper/paused && : >vg-keeper/paused/web
at a "$top/tests/lib/mocks/xl" pause "$(id)"
fails 1 xm unpause web
says 'vg-keeper has paused it'
equal 'still' "$(state a)" --p---
rm vg-keeper/paused/web
xm unpause web
web_runs a
: >a/xl/log
xm dump-core web core
cmp core a/xl/memory-web
equal 'around a dump' "$(grep -v ^list a/xl/log | cut -d' ' -f1 | xargs)" 'pause dump-core unpause'

echo 'memory and processors'
xm set-mem web 32
xm vcpu-set web 2
xm mem-set Domain-0 1g
equal 'given to xl' "$(grep ^mem-set a/xl/log | xargs)" "mem-set $(id) 32m mem-set 0 1024m"
equal 'noted' "$(noted memory) $(noted maxmem) $(noted vcpus) $(noted maxvcpus)" '32 64 2 1'
fails 2 xm mem-set web 0
: >a/xl/fail-mem-max
fails 2 xm mem-max web 16
equal 'maxmem' "$(noted maxmem)" 64
rm -f a/xl/fail-mem-max
xm mem-max web 96
equal 'maxmem' "$(noted maxmem)" 96

echo 'a new disk is claimed, activated and gated, and a disk that the guest does not get is given up again'
guest db '' 'phy:/dev/xen/guest,xvda,w'
at b xen-domctl create db.cfg
fails 1 xm block-attach web phy:xen/guest xvdb w
says 'its volume xen/guest belongs to db'
at b xen-domctl destroy db
fails 1 xm block-attach web phy:xen/guest xvda w
fails 1 xm block-attach web phy:vg/spare xvdb w
: >a/xl/fail-block-attach
fails 2 xm block-attach web phy:xen/guest xvdb w
rm a/xl/fail-block-attach
# has_disks NUMBER: xl, the note, this host and both keys agree.
has_disks() {
    equal 'disks' "$(cat a/xl/devices-* | grep -c ^disk) $(noted disk | grep -o xvd | wc -l) $(volumes a | wc -l)" "$1 $1 $1"
    equal 'keys' "$(key xen-domctl/web | jq '.volumes | length') $(key xen/copies/web | jq '.singles | length')" "$1 $1"
}
has_disks 1
for step in 3 5; do
    killed_at $step block-attach web phy:xen/guest xvdb w
    xm tend web
    has_disks 1
done
xm block-attach web phy:xen/guest xvdb w
has_disks 2
equal 'gated' "$(tail -n 1 vg/gates-a)" xen/guest
fails 1 at b xen-domctl create db.cfg
: >a/xl/fail-block-detach
fails 2 xm block-detach web xvdb
says 'still has xvdb; unmount it in the guest'
has_disks 2
xm block-detach --force web xvdb
has_disks 1
xm block-attach web 'phy:xen/guest,xvdb,w!'
singles=$(key xen/copies/web)
put xen/copies/web '{"generation":1,"copies":[{"volume":"vg/spare","id":"vgidspareid","array":"1","current":true}]}'
fails 1 xm block-detach web xvda
says "is a copy in the guest's mirror"
put xen/copies/web "$singles"

echo 'network cards'
xm network-attach web bridge=lo,mac=aa:00:00:00:00:01
xm network-attach web bridge=lo model=e1000
fails 1 xm network-detach web 7
xm network-detach web AA:00:00:00:00:01
xm network-detach web 0
equal 'cards' "$(noted vif)" '[ "bridge=lo,model=e1000", ]'

echo 'a reboot keeps all that, also if xl does not watch the domain any more'
before="$(sort a/xl/devices-* | cut -d' ' -f1,3)"
for watched in yes no; do
    [ $watched = yes ] || : >a/xl/unwatched-web
    former=$(id)
    xm reboot web
    [ "$(id)" != "$former" ] || fail 'it has not rebooted'
    equal 'after a reboot' "$(state a) $(sort a/xl/devices-* | cut -d' ' -f1,3)" "-b---- $before"
done

echo "a reboot waits while xl's process is slow to remove the old domain, and leaves it the processor"
: >a/xl/slow-lists
# shellcheck disable=SC2016 # expanded by that sh
start xl-web.log sh -c 'sleep 23 && sed -i "s/^[0-9]* ---sr-/777 -b----/" "$1" && exec sleep 60' sh a/xl/domains/web
xm reboot web
equal 'the id after a slow reboot' "$(id)" 777
[ "$(wc -l <a/xl/slow-lists)" -le 23 ] || fail "xl list has run for over half of the time: $(wc -l <a/xl/slow-lists) times"
rm a/xl/slow-lists
end "$pid"

echo 'a move keeps its devices too'
start_receive b
xm migrate -l web 10.77.0.2
arrived() { [ "$(volumes b | xargs)" = 'guest CR spare EX' ]; }
wait_for 30 arrived
equal 'shared' "$(noted shared_disks b)" '[ "xvdb", ]'

echo 'CD drives'
guest iso '' ',,hdc,cdrom'
xm create iso.cfg
xm cd-insert iso hdc core
grep -q "target=$tmp/core" a/run/iso.cfg
fails 1 xm cd-insert iso hdc /dev/vg/template
xm cd-eject iso hdc
! grep -q core a/run/iso.cfg || fail 'the medium is still noted'

echo 'a rename that was killed is finished by a command on the new name'
: >a/xl/hold-renaming
start renaming at a sh -c 'echo $$ >renaming.pid; exec xen-domctl rename iso cd'
wait_for 30 test -e a/xl/at-renaming
kill -KILL "$(cat renaming.pid)"
rm a/xl/hold-renaming
wait_for 30 test -e a/xl/domains/cd
wait_for 30 xm destroy cd
equal 'domains' "$(xm list --cluster --json | jq -r .name)" web
