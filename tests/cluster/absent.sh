#!/bin/sh
# A first cluster: a node finds itself and the others by ordinary names, and cluster-stat says why one is not in.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/spaces.sh"
requires jq nft script python3
spaces 2
conf 2 'two_node="1" expected_votes="1"'
sed -i "s/$net\.1/XEN1/; s/$net\.2/xen2-hb/" "$tmp/cluster.conf"
cp -p "$tmp/key" "$tmp/key1"
cp -p "$tmp/key" "$tmp/key2"
for node in 1 2; do
    cp "$tmp/cluster.conf" "$tmp/$node.conf"
    printf '%s XEN1\n%s xen2-hb\n' "$net.1" "$net.2" >"$tmp/hosts$node"
done
echo 'hosts: files' >"$tmp/nsswitch.conf"
cat >"$tmp/as" <<END
#!/bin/sh
# as NODE COMMAND...: with that host's name and files.
mount --bind "$tmp/hosts\$1" /etc/hosts && mount --bind "$tmp/nsswitch.conf" /etc/nsswitch.conf && hostname "\${name:-xen\$1}"
shift
RESOLV_MULTI=on exec "\$@"
END
chmod +x "$tmp/as"
boots() {
    start "join$1.log" ip netns exec "$(ns "node$1")" unshare -u "$tmp/as" "$1" cluster-join --conf "$tmp/$1.conf" \
        --state "$tmp/state$1" --socket "$tmp/$1.sock" --key "$tmp/key$1"
    echo "$pid" >"$tmp/$1.pid"
    wait_for 15 answers "$1"
}
told() { stat "$1" | grep -q -- "$2"; }
tells() { wait_for 10 told "$@"; }
# shellcheck disable=SC2016 # expanded at the end
cleanup '[ "$status" = 0 ] || { stat 1; tail -n 5 "$tmp"/join?.log; }'

echo 'no daemon there, and then a firewall'
FIVENINES_LOG='time' boots 1
grep -qE '^[0-9-]{10} [0-9:]{8} UTC cluster-join: node XEN1 of' "$tmp/join1.log" || fail 'the log has no time'
tells 1 "xen2-hb has not joined: nothing listens at $net.2:$port"
! told 1 'XEN1 has not joined' || fail 'a node asks whether it runs itself'
! told 1 '# cluster-fence' || fail 'a node with an empty log cannot go on alone'
in_ns node2 nft 'add table inet d; add chain inet d in { type filter hook input priority 0; policy drop; }'
tells 1 "or a firewall drops TCP port $port"
in_ns node2 nft delete table inet d

echo 'another key, and another cluster'
echo >>"$tmp/key2"
boots 2
tells 1 'xen2-hb has not joined: it has another key'
tells 2 "sha256sum $tmp/key2"
script -qec "cluster-stat --socket $tmp/1.sock" /dev/null | tr -d '\r' >"$tmp/screen" || :
equal 'lines that a terminal breaks' "$(grep -v '^ *#' "$tmp/screen" | awk 'length > 80')" ''
down 2
cp -p "$tmp/key" "$tmp/key2"
sed -i 's/name="test"/name="other"/' "$tmp/2.conf"
rm -r "$tmp/state2"
boots 2
tells 1 "xen2-hb has not joined: .*it is of cluster .other."
down 2
rm -r "$tmp/state2"
cp "$tmp/cluster.conf" "$tmp/2.conf"

echo "Debian's line for the host's own name"
printf '127.0.1.1 xen2-hb\n%s XEN1\n' "$net.1" >"$tmp/hosts2"
boots 2
tells 2 'xen2-hb is 127.0.1.1 on this host'
ip netns exec "$(ns node2)" unshare -u "$tmp/as" 2 cluster-conf check "$tmp/2.conf" | grep -q 'warning: xen2-hb is 127.0.1.1' ||
    fail 'check does not look names up'
down 2
down 1

echo 'the first address of each name leads nowhere, and a host has a name that is not in the file'
ip -n "$(ns node1)" address add fd00:77::1/64 dev eth1 nodad
ip -n "$(ns node2)" address add fd00:77::9/64 dev eth1 nodad
printf 'fd00:77::1 XEN1\nfd00:77::2 xen2-hb\n%s XEN1\n%s xen2-hb\n' "$net.1" "$net.2" >"$tmp/hosts1"
printf '127.0.1.1 xen2-hb\nfd00:77::3 XEN1\n%s XEN1\n%s xen2-hb\n' "$net.1" "$net.2" >"$tmp/hosts2"
boots 1
name=ganymede boots 2
tells 1 '^well     yes'
has_address() { [ "$(cluster-stat --socket "$tmp/$1.sock" nodes --json | jq -r "select(.id == $2).address")" = "$net.$2:$port" ]; }
wait_for 10 has_address 1 2
wait_for 10 has_address 2 1
head -c 64 /dev/urandom >"$tmp/move.key" && chmod 600 "$tmp/move.key"
start receive.log ip netns exec "$(ns node1)" env XEN_DOMCTL_RUN="$tmp/run" XL="$top/tests/lib/mocks/xl" XL_STATE="$tmp/xl" \
    unshare -u "$tmp/as" 1 xen-domctl --socket "$tmp/1.sock" receive --key "$tmp/move.key"
wait_for 10 grep -qF 'receiving domains on [fd00:77::1]:8002' "$tmp/receive.log"
wait_for 10 in_ns node2 python3 -c "import socket; socket.create_connection(('$net.1', 8002)).sendall(b'?')"
wait_for 10 grep -qF "$net.2:" "$tmp/receive.log"
end "$pid"

echo 'an edited file is noticed'
sed -i 's/config_version="1"/config_version="2"/' "$tmp/1.conf"
tells 1 "# cluster-conf update $tmp/1.conf"
cluster-conf --socket "$tmp/1.sock" update "$tmp/1.conf" >/dev/null 2>&1
tells 1 '^well     yes'

echo 'a person who waits is told what for, and who is not root is told that'
clvm-lock take --socket "$tmp/1.sock" --session s --note backup nightly >/dev/null
script -qec "clvm-lock --socket $tmp/2.sock -x -w 3 nightly true" /dev/null >"$tmp/screen" || :
grep -q "waiting for the cluster's lock nightly, which XEN1 holds (backup)" "$tmp/screen" || fail "$(cat "$tmp/screen")"
fails 2 setpriv --reuid 65534 --regid 65534 --clear-groups /proc/self/fd/3 --socket "$tmp/1.sock" 3<"$BIN/cluster-stat"
grep -q 'this needs root' "$tmp/err" || fail "$(cat "$tmp/err")"
cluster-stat help log | grep -q -- --follow

echo 'node-setup finds a path that loses large packets, and what else is missing'
ip -n "$(ns switch)" link set port2 mtu 1400
fails 1 ip netns exec "$(ns node1)" unshare -u "$tmp/as" 1 env CLUSTER_SOCKET="$tmp/1.sock" CLUSTER_CONF="$tmp/1.conf" XL=false \
    "$top/scripts/sbin/node-setup" --check
for line in 'ok    all hosts are members' "FIX   packets of 1500 bytes do not reach $net.2, but those of 1400 do" 'FIX   one network only' \
    'FIX   two_node="1" without fencing' 'FIX   this host does not run Xen' 'ok    memory for the domains' \
    'FIX   there is no /etc/cluster/cluster.key' 'the MTU 1400 on all hosts'; do
    grep -qF "$line" "$tmp/out" || fail "not said: $line: $(cat "$tmp/out" "$tmp/err")"
done

echo 'syslog gets the priority'
cat >"$tmp/syslog.py" <<'END'
import os, socket, subprocess
log = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
log.settimeout(20)
log.bind("/dev/log")
subprocess.run(["cluster-join", "--conf", "/none"], env=dict(os.environ, FIVENINES_LOG="syslog"))
print(log.recv(200).decode())
END
equal 'the message' "$(unshare -m sh -c "mount -t tmpfs none /dev && python3 $tmp/syslog.py" | sed 's/: No such.*//')" '<27>cluster-join: /none'
