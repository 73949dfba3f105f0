#!/bin/sh
# A saved domain runs on from its file once, on any host, and only with the disks that it had.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
export VG_KEEPER_LOCK="$tmp/vg-keeper.lock"
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/xen-verbs.sh"
requires python3 script
exec 7>"$VG_KEEPER_LOCK"
flock 7
cd "$tmp"
at a xen-domctl create web.cfg
cp a/xl/memory-web memory

echo 'a save that cannot succeed leaves the domain running, and the former file as it was'
echo former >web.xen
fails 1 at a xen-domctl save web /dev/null
says 'is not a regular file'
fails 2 at a xen-domctl save web no/such/folder
fails 1 at b xen-domctl save web web.xen
says 'its lock is with 10.77.0.1'
: >a/xl/fail-save
fails 2 at a xen-domctl save web web.xen
says 'web: not saved: xl save: exit status: 1; it runs here'
rm a/xl/fail-save
: >vg/merges-spare
fails 1 at a xen-domctl save web web.xen
says 'vg/spare: a snapshot is being merged into it'
rm vg/merges-spare
equal 'the former file' "$(cat web.xen)" former
web_runs a

echo 'an interrupted save lets xl finish, because the guest would stay suspended; a terminal shows the progress'
: >a/xl/hold-save
start interrupted at a script -qec "echo \$\$ >saving; exec xen-domctl save web web.xen" /dev/null
wait_for 30 grep -q 'web: writing its memory: 0 of 64 MiB' interrupted
kill -TERM "$(cat saving)"
wait_for 30 grep -q 'is called off as soon as' interrupted
rm a/xl/hold-save
fails 2 wait "$pid"
grep -q 'not saved: interrupted; it runs here' interrupted || fail "$(cat interrupted)"
web_runs a

echo 'a saved domain keeps its lock and its volumes, and does not start'
guest db '' 'phy:/dev/xen/guest,xvda,w'
at b xen-domctl create db.cfg
: >b/xl/hold-save
start slower at b xen-domctl save db web.xen
wait_for 30 test -e b/xl/at-save
at a xen-domctl save web web.xen
rm b/xl/hold-save
fails 1 wait "$pid"
grep -q 'has the memory of the saved domain web.*it runs here' slower || fail "a save to the same file: $(cat slower)"
at b xen-domctl destroy db
web_is_saved
equal 'the file' "$(stat -c %a web.xen) $(listed saved) $(listed host)" "600 10.77.0.1:$tmp/web.xen 10.77.0.1"
for command in 'create web.cfg' 'shutdown web' 'pause web' 'save web again.xen'; do
    # shellcheck disable=SC2086 # words
    fails 1 at a xen-domctl $command
    says "is saved to $tmp/web.xen on 10.77.0.1"
done
guest thief '' 'phy:/dev/vg/spare,xvda,w'
fails 1 at b xen-domctl create thief.cfg
says 'its volume vg/spare belongs to web, which is saved'
at a xen-domctl create db.cfg
fails 1 at a xen-domctl save db web.xen
says 'has the memory of the saved domain web'
at a xen-domctl destroy db

echo 'a restore that cannot succeed leaves it saved'
head -c -1 web.xen >short.xen
fails 1 at a xen-domctl restore short.xen
says 'is not complete'
fails 1 at a xen-domctl restore web.cfg
says 'is not a saved domain'
fails 1 at a xen-domctl restore db web.xen
says 'holds the saved domain web, not db'
fails 2 at a env XL_MEMORY=32 xen-domctl restore web.xen
says 'web: not restored: xl restore: exit status: 1; it is saved to'
: >vg/merges-spare
fails 1 at a xen-domctl restore web.xen
says 'vg/spare: a snapshot is being merged into it'
rm vg/merges-spare
printf 'mounted' | dd of=vg/data-spare bs=1 seek=1080 conv=notrunc status=none
fails 1 at a xen-domctl restore web.xen
says 'data-spare: has changed since the save'
web_is_saved
truncate -s 0 vg/data-spare && truncate -s 3M vg/data-spare

echo 'without its lock it is still saved; it is restored on the other host, with its gates, and only once'
at a xen-domctl release web
equal 'its host' "$(listed host)" ''
fails 1 at b xen-domctl create web.cfg
at b xen-domctl restore web web.xen
web_runs b
cmp memory b/xl/memory-web
equal 'gates' "$(tail -n 1 vg/gates-b)" vg/spare
fails 1 at a xen-domctl restore web.xen
says 'web was restored, started or destroyed since'

echo 'an earlier file does not fit, and a copy that is old stays old'
record='{"generation":1,"copies":[{"volume":"vg/template","id":"t","array":"1","current":false},
    {"volume":"vg/spare","id":"vgidspareid","array":"1","current":true}]}'
put xen/copies/web "$record"
at b xen-domctl save web second.xen
fails 1 at b xen-domctl restore web.xen
says "web has run since, and was saved to $tmp/second.xen"
fails 1 at b env VG_KEEPER_LOCK="$tmp/none" xen-domctl restore second.xen
says 'vg-keeper, which keeps them, does not run here'
at b xen-domctl restore --paused second.xen
equal 'paused' "$(state b)" --p---
equal 'copies' "$(key xen/copies/web | jq -c '[.generation > 1, .copies[].current]')" '[true,false,true]'
at b xen-domctl unpause web
web_runs b
put xen/copies/web '{"generation":1,"copies":[]}'

echo 'a start, also by a version that knows no saved domains, and a destroy give the file up'
for way in boot earlier_version destroy; do
    at b xen-domctl save web web.xen
    case $way in
        boot) at b xen-domctl create --discard-saved web.cfg && at b xen-domctl destroy web ;;
        earlier_version) put xen-domctl/web "$(key xen-domctl/web)" ;;
        destroy) at b xen-domctl destroy web && equal 'its host' "$(listed host)" '' ;;
    esac
    fails 1 at b xen-domctl restore web.xen
    says 'saved state may not match'
    at b xen-domctl create web.cfg
done
