#!/bin/sh
# A domain is known by its UUID, which it keeps from one start to the next on every host. Its name is for people.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
xl() { at "$1" "$top/tests/lib/mocks/xl" "$2" "$3" "$4"; }
id() { cut -d' ' -f1 "$tmp/$1/xl/domains/$2"; }
uuid() { cut -d' ' -f3 "$tmp/$1/xl/domains/$2"; }

guest web '' 'phy:/dev/vg/spare,xvda,w'
at a xen-domctl create "$tmp/web.cfg"
first=$(uuid a web)
equal "what xl was given" "$(sed -n 's/^uuid = //p' "$tmp/a/run/web.cfg")" "\"$first\""

echo 'a renamed domain is found, and not started a second time'
xl a rename "$(id a web)" www
fails 1 at a xen-domctl create "$tmp/web.cfg"
says "web: runs here already, as www with id"
equal "the cluster's list" "$(at a xen-domctl list --cluster --json | jq -r '"\(.name) \(.running) \(.id)"')" "web true $(id a www)"
for name in web www; do
    equal "console" "$(at a xen-domctl console $name)" "console of ./www"
done

echo 'it moves, and has its own name again'
start_receive b
at a xen-domctl migrate www 10.77.0.2
equal "there" "$(uuid b web)" "$first"
xl b rename "$(id b web)" www
at b xen-domctl shutdown www
[ ! -e "$tmp/b/xl/domains/www" ] || fail 'it is still there'
at a xen-domctl create "$tmp/web.cfg"
equal "the next start" "$(uuid a web)" "$first"
xl a rename "$(id a web)" www

echo 'another domain that got its name is left alone'
echo '70 -b---- 11111111-2222-3333-4444-555555555555' >"$tmp/a/xl/domains/web"
at a xen-domctl destroy web
equal "left" "$(ls "$tmp/a/xl/domains")" web
rm "$tmp/a/xl/domains/web"

echo 'a migration leaves it alone as well'
at a xen-domctl create "$tmp/web.cfg"
: >"$tmp/b/xl/hold-report"
start migrate.out at a xen-domctl migrate web 10.77.0.2
moving=$pid
wait_for 30 test -e "$tmp/b/xl/at-report"
echo '70 -b---- 11111111-2222-3333-4444-555555555555' >"$tmp/a/xl/domains/web"
rm "$tmp/b/xl/hold-report"
wait "$moving" || fail "$(cat "$tmp/migrate.out")"
equal "left" "$(ls "$tmp/a/xl/domains")" web
rm "$tmp/a/xl/domains/web"
wait_for 30 at b xen-domctl destroy web

echo 'a copy of the file under another name is another domain; with the same UUID in it, it is refused'
guest copy '' 'phy:/dev/xen/guest,xvda,w'
at b xen-domctl create "$tmp/copy.cfg"
[ "$(uuid b copy)" != "$first" ] || fail 'two domains have one UUID'
guest twin "uuid = '$(uuid b copy)'" 'phy:/dev/vg/spare,xvda,w'
fails 1 at a xen-domctl create "$tmp/twin.cfg"
says "twin: its .uuid' $(uuid b copy) is that of copy, which is on 10.77.0.2"
at b xen-domctl destroy copy

echo 'a running domain without a UUID in its note gets one there when the receiving daemon starts'
at a xen-domctl create "$tmp/web.cfg"
sed -i /^uuid/d "$tmp/a/run/web.cfg"
start_receive a
xl a rename "$(id a web)" www
fails 1 at a xen-domctl create "$tmp/web.cfg"
says "web: runs here already, as www with id"
echo 'until then its open volume shows that it runs'
sed -i /^uuid/d "$tmp/a/run/web.cfg"
echo '71 -b---- 11111111-2222-3333-4444-555555555555' >"$tmp/a/xl/domains/www"
: >"$tmp/vg/open-spare"
fails 1 at a xen-domctl create "$tmp/web.cfg"
says 'web: its volume vg/spare is open on this host: was the domain renamed?'
equal "its lock stays" "$(at a xen-domctl list --cluster | awk 'NR > 1 { print $1, $2 }')" 'web 10.77.0.1'
