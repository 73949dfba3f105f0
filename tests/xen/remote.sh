#!/bin/sh
# shutdown, reboot, destroy, migrate and console go to the host that has the domain, unless they may mean this host.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/xen-verbs.sh"
id_on() { cut -d ' ' -f 1 "$tmp/$1/xl/domains/web"; }
is_on_a() { at b xen-domctl list --cluster | grep -q '^web  *10.77.0.1 '; }
starts() { at a xen-domctl create "$tmp/web.cfg" && wait_for 10 is_on_a; }
starts

echo 'without its daemon there, nothing happens'
fails 1 at b xen-domctl destroy web
says 'web: is on 10.77.0.1, whose xen-domctl receive does not answer'
start_receive a
start_receive b

echo 'nor with another key, or for a command that means this host'
(umask 077 && head -c 64 /dev/urandom >"$tmp/other-key")
sed "s|$tmp/key|$tmp/other-key|" "$tmp/cluster.conf" >"$tmp/other.conf"
fails 1 at b env CLUSTER_CONF="$tmp/other.conf" xen-domctl destroy web
for command in 'destroy --here web' 'destroy --again web' 'shutdown --again web' 'migrate web 10.77.0.1'; do
    # shellcheck disable=SC2086 # words
    fails 1 at b xen-domctl $command
    says 'web: is on 10.77.0.1 since'
done
fails 1 at b xen-domctl destroy "$(id_on a)"
echo '9 -b----' >"$tmp/b/xl/domains/web"
fails 1 at b xen-domctl destroy web
rm "$tmp/b/xl/domains/web"
web_runs a

echo 'reboot'
id=$(id_on a)
at b xen-domctl --socket "$tmp/b/join.sock" reboot web
equal 'the id after a reboot' "$(id_on a)" $((id + 1))
grep -q 'for 10.77.0.2: reboot web$' "$tmp"/receive-a-*.log || fail 'the command is not logged'

echo 'the console, without and with a terminal'
equal 'the output' "$(at b xen-domctl console web </dev/null)" 'console of ./web'
at b /usr/bin/python3 - <<'END'
import pexpect

shell = pexpect.spawn("sh", ["-c", "stty -g; xen-domctl console web; echo status $?; stty -g"], timeout=30)
settings = shell.readline().strip()
shell.expect("ready")
shell.send("\x03")
shell.expect("key 03")
shell.send("\x1d")
shell.expect("status 0")
shell.expect_exact(settings)
END

echo 'messages and the exit status come back'
fails 1 at b xen-domctl migrate web nowhere
says '^xen-domctl: nowhere: not one of the'

echo 'an interrupt ends the command there, and so does a broken connection'
for signal in TERM KILL; do
    : >"$tmp/a/xl/hold-shutdown"
    # shellcheck disable=SC2016 # for that shell
    start client.log at b sh -c 'echo $$ >"$0"; exec xen-domctl shutdown web' "$tmp/client.pid"
    wait_for 30 test -e "$tmp/a/xl/at-shutdown"
    kill "-$signal" "$(cat "$tmp/client.pid")"
    ! wait "$pid" || fail 'an interrupted shutdown has succeeded'
    [ "$signal" = KILL ] || grep -q 'web: has not shut down' "$tmp/client.log" || fail "$(cat "$tmp/client.log")"
    wait_for 30 flock -n "$tmp/a/run/web.lock" true
    rm "$tmp/a/xl/hold-shutdown" "$tmp/a/xl/at-shutdown"
    web_runs a
done

echo 'migrate fetches it; shutdown and destroy end it'
at b xen-domctl migrate web 10.77.0.2
is_exclusive() { [ "$(volumes b)" = 'spare EX' ] && flock -n "$tmp/b/run/web.lock" true; }
wait_for 30 is_exclusive
web_runs b
at a xen-domctl shutdown web
equal 'after shutdown' "$(state b)$(volumes b)" ''
starts
at b xen-domctl destroy web
equal 'after destroy' "$(state a)$(volumes a)" ''
