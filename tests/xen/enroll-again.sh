#!/bin/sh
# No command takes a guest's disks or settings away unasked, and none stores settings that Xen would refuse.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
requires script
stored() { at a xen-domctl show --file "$1"; }
enroll() { at a xen-domctl enroll --best-effort "$@"; }
# answers ANSWER STATUS COMMAND: types the command and the answer on a terminal, which shows $tmp/out.
answers() { echo "$1" | fails "$2" at a script -qec "xen-domctl $3" /dev/null; }
shows() { grep -q -- "$1" "$tmp/out" || fail "not shown: $1: $(cat "$tmp/out")"; }
guest web '' phy:/dev/vg/template,xvda,w
mv "$tmp/web.cfg" "$tmp/web_old.cfg"
guest web 'vcpus = 2' phy:/dev/vg/spare,xvda,w
guest db '' phy:/dev/xen/guest,xvda,w

echo 'of two files with one name, neither is enrolled'
fails 1 enroll "$tmp/db.cfg" "$tmp/web.cfg" "$tmp/web_old.cfg"
says "web.cfg: not enrolled: $tmp/web_old.cfg also has name = \"web\""
equal 'the domains' "$(at a xen-domctl list --cluster --json | jq -r .name | xargs)" db

echo 'a link to a file is no second file, and the same command again is harmless'
ln -s web.cfg "$tmp/link.cfg"
for _ in 1 2; do enroll "$tmp/db.cfg" "$tmp/web.cfg" "$tmp/link.cfg"; done

echo 'a file that takes a disk away needs an answer'
fails 1 enroll "$tmp/web_old.cfg"
says 'web_old.cfg takes away its disk vg/spare'
says 'add --yes'
answers n 1 "enroll $tmp/web_old.cfg"
equal 'the file' "$(stored web)" "$(cat "$tmp/web.cfg")"
answers y 0 "enroll $tmp/web_old.cfg"
equal 'the file' "$(stored web)" "$(cat "$tmp/web_old.cfg")"
fails 0 enroll --yes "$tmp/web.cfg"
says 'takes away its disk vg/template'

echo 'a file that only changes a setting needs none, unless it undoes set'
sed -i 's/memory = 64/memory = 96/' "$tmp/web.cfg"
enroll "$tmp/web.cfg"
at a xen-domctl set web memory=128 cap=200 --add-disk phy:vg/template,xvdb,w
file=$(stored web)
fails 1 enroll "$tmp/db.cfg" "$tmp/web.cfg"
says 'its disk vg/template; settings that xen-domctl set may have made: cap 200 becomes none, memory 128 becomes 96'
equal 'the file' "$(stored web)" "$file"

echo 'its advice shows the differences, and leaves the file alone'
cp "$tmp/web.cfg" "$tmp/my web.cfg"
fails 1 enroll "$tmp/my web.cfg"
fails 1 at a sh -c "$(sed -n 's/.*into that file: //p' "$tmp/err")"
shows '^> memory = 96'
cmp "$tmp/web.cfg" "$tmp/my web.cfg"

echo 'a file that swaps two disks needs an answer'
stored web | sed 's/xvda/xvdz/; s/xvdb/xvda/; s/xvdz/xvdb/' >"$tmp/swapped.cfg"
fails 1 enroll "$tmp/swapped.cfg"
says 'the name xvda from /dev/vg/spare'

echo 'unenroll and remove ask a person'
for verb in unenroll remove; do
    answers '' 1 "$verb web"
    shows 'what was changed with xen-domctl set.*; --best-effort'
done

echo 'what Xen would refuse at the next start is refused now'
for setting in cap=201 vcpus=1 cpu_weight=65536; do
    fails 1 at a xen-domctl set web $setting
    says 'Xen cannot start it with'
done
equal 'the file' "$(stored web)" "$file"
guest new 'cap = 150' phy:/dev/vg/blenke-web-00_mirror0,xvda,w
for verb in 'enroll --best-effort' create; do
    # shellcheck disable=SC2086 # a verb and its option
    fails 1 at a xen-domctl $verb "$tmp/new.cfg"
    says 'new: Xen cannot start it with cap=150: the range is 0 to 100'
done

echo 'the stored file is harmless, and a script removes a guest unasked'
stored web >"$tmp/web.cfg"
enroll "$tmp/web.cfg"
fails 0 at a xen-domctl remove web
says 'web: this removes what was changed'
