# One half is old, and the cluster forgets all its keys. The old half alone is not started. With both in reach, their
# superblocks say which one is the newest.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
"$LAB" cut "$here" eth1
only_current "$here"
runs_on
on "$here" 'xen-domctl destroy web'
emptied=$(on "$here" date +%s)
ask cluster-stat keys --json | jq -c '{id: 1, op: "delete", key}' |
    on "$here" 'socat -t 2 - UNIX-CONNECT:/run/cluster/cluster-join.sock,shut-none' >"$tmp/deleted"
fails 0 ask xen-domctl copies --json
[ ! -s "$tmp/out" ] || fail "the record is still there: $(cat "$tmp/deleted")"
domain_file | on "$other" 'cat >/root/web'
fails 1 on "$other" 'xen-domctl create /root/web'
grep -q "$(half "$here")" "$tmp/err" || fail "$(cat "$tmp/err")"
"$LAB" join "$here" eth1
here=$other
enroll
comes_back
# The account of outages was among the keys. It begins anew, and claims nothing about the time that it has forgotten.
opens_account
since=$(ask cluster-stat availability --json | jq 'select(.domain == "web").since')
[ "$since" -ge "$emptied" ] || fail "the account counts from $since, but was deleted at $emptied"
