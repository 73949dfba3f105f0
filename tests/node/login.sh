#!/bin/sh
# A login shows one line if the cluster is not healthy. It never waits long, and programs that log in see nothing.
. "$(dirname -- "$0")/../lib/base.sh"
requires script
sed "s|/usr/sbin/|$tmp/|g; s|/etc/cluster/|$tmp/|" "$top/scripts/dist/profile.sh" >"$tmp/profile.sh"
export HOME="$tmp" CLUSTER_SOCKET="$tmp/none.sock"
# at_terminal SHELL...: what it prints for the profile, and whether it goes on.
at_terminal() { script -qec "$* '. $tmp/profile.sh; echo prompt'" /dev/null </dev/null | tr -d '\r'; }
# answers COMMANDS: they stand for cluster-stat.
answers() { rm "$tmp/cluster-stat" && printf '#!/bin/sh\n%s\n' "$1" | install /dev/stdin "$tmp/cluster-stat"; }

ln -s "$BIN/cluster-stat" "$tmp/"
equal 'a machine that is in no cluster' "$(at_terminal sh -ic)" prompt
: >"$tmp/cluster.conf"
for shell in sh 'bash --norc'; do
    equal "$shell without a daemon" "$(at_terminal "$shell -ic" | sed 's/ - .*: see/ - see/')" "CLUSTER CRITICAL - see cluster-stat
prompt"
    equal 'a command of ssh -t' "$(at_terminal "$shell -c")" prompt
done
equal 'without a terminal' "$(script -qec "sh -ic '. $tmp/profile.sh' | wc -c" /dev/null </dev/null | tr -d '\r')" 0

answers 'echo "CLUSTER WARNING - n3 is lost | votes=2"; exit 1'
equal 'a warning' "$(at_terminal sh -ic | head -n 1)" 'CLUSTER WARNING - n3 is lost: see cluster-stat'
: >"$tmp/.hushlogin"
equal 'a hushed login' "$(at_terminal sh -ic)" prompt
rm "$tmp/.hushlogin"
for status in 0 3; do
    answers "echo CLUSTER; exit $status"
    equal 'a healthy cluster, or a user who may not ask' "$(at_terminal sh -ic)" prompt
done
answers 'exec sleep 60'
equal 'a daemon that hangs' "$(at_terminal sh -ic | xargs)" 'CLUSTER UNKNOWN - no answer within 3 s: see cluster-stat prompt'
