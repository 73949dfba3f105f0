#!/bin/sh
# rolling-upgrade takes nothing for done that it could not see. The cluster is played by files: NAME.json is an answer,
# and without the file the program fails.
. "$(dirname -- "$0")/../lib/base.sh"
requires jq
mkdir "$tmp/bin"
cat >"$tmp/bin/cluster-stat" <<END
#!/bin/sh
cat "$tmp/status.json" || exit 2
END
cat >"$tmp/bin/xen-domctl" <<END
#!/bin/sh
case \$1:\${3-} in
    maintenance:--json) cat "$tmp/\$2.json" && exit 1 || exit 2 ;;
    maintenance:on | maintenance:off) echo "\$2 \$3" >>"$tmp/done" ;;
    maintenance:--may-reboot) ! grep -s . "$tmp/objection" >&2 ;;
    maintenance:) [ ! -e "$tmp/needed" ] ;;
    copies:) cat "$tmp/copies.json" || exit 2 ;;
esac
END
# A host that reboots takes cluster-stat's answer away.
cat >"$tmp/bin/ssh" <<END
#!/bin/sh
case \$2 in *reboot*) echo "\$1 reboot" && rm "$tmp/status.json" ;; *) echo "\$*" ;; esac >>"$tmp/done"
END
chmod +x "$tmp/bin/"*
export PATH="$tmp/bin:$PATH:${SCRIPTS:-$top/scripts/sbin}" PAUSE=0.05 RSH="$tmp/bin/ssh"

# cluster STATE-OF-C BOOT-OF-B
cluster() {
    jq -cn --arg c "$1" --arg boot "$2" '{node: "a",
        members: [{name: "a", state: "member"}, {name: "b", state: "member", $boot}, {name: "c", state: $c}]}' >"$tmp/new"
    mv "$tmp/new" "$tmp/status.json"
}
did() { equal 'what was done' "$(paste -sd , "$tmp/done")" "$1" && : >"$tmp/done"; }
said() { grep -qF -- "$1" "$tmp/err"; }
: >"$tmp/done"
: >"$tmp/copies.json"
# A domain that can never return is not waited for.
echo '{"on": false, "domains": [{"name": "web", "state": "stays", "why": "cannot return"}]}' >"$tmp/b.json"

echo 'a host that is lost or in maintenance is named as not done'
echo '{"on": true, "domains": []}' >"$tmp/c.json"
for state in lost member; do
    cluster "$state" first
    fails 1 rolling-upgrade true
    said "rolling-upgrade 'true' c" || fail "$(cat "$tmp/err")"
    did 'b on,b true,b off'
done

echo 'after a failure it prints the line that goes on'
echo '{"on": false, "domains": []}' >"$tmp/c.json"
fails 1 env RSH=false rolling-upgrade true
did 'b on'
sh -c "$(tail -n 1 "$tmp/err")"
did 'b off,b on,b true,b off,c on,c true,c off'

echo 'a host whose state cannot be read is not done'
rm "$tmp/c.json"
fails 2 rolling-upgrade true c
did ''

echo 'it waits for copies that it cannot read, for a majority without the host, and for a boot that it has seen'
cluster lost first
echo 'the cluster would have no majority without b' >"$tmp/objection"
rm "$tmp/copies.json"
start err sh -c "exec $(example --print fivenines-guide.7 upgrade) b"
wait_for 10 said copies.json
did ''
: >"$tmp/copies.json"
wait_for 10 said 'would have no majority without b'
did 'b on,b apt-get -y install /root/fivenines-*.deb'
cluster member first
rm "$tmp/objection"
wait_for 10 said status.json
did 'b reboot'
cluster member second
wait "$pid" || fail "$(cat "$tmp/err")"
did 'b off'

echo 'a host whose vote is needed, or that may have a volume, is upgraded, and its reboot waits'
cluster member first
cp "$tmp/b.json" "$tmp/free.json"
: >"$tmp/needed"
start err rolling-upgrade --reboot true b
wait_for 10 said 'b: its domains move away'
echo '{"on": true, "domains": [], "needed": [{"vote": true}, {"unknown": true}]}' >"$tmp/b.json"
wait_for 10 said 'b: is still needed'
did 'b on,b true'
mv "$tmp/free.json" "$tmp/b.json"
rm "$tmp/needed"
wait_for 10 said status.json
cluster member second
wait "$pid" || fail "$(cat "$tmp/err")"
did 'b reboot,b off'
