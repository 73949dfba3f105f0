# Sourced by the benchmarks that compare with corosync. Makes three nodes, each a network namespace on one bridge, and
# corosync's configuration with a token of 1000 ms. The benchmark writes cluster.conf. Needs BIN and root. Makes the
# folder $work, and removes it at the end.
# shellcheck shell=sh disable=SC2154 # top is the benchmark's
. "$top/scripts/bench.d/rows.sh"
[ "$(id -u)" = 0 ] || {
    echo "$0: needs root for network namespaces" >&2
    exit 2
}
work=$(mktemp -d "${BENCH_DIR:-/var/tmp}/fivenines-bench.XXXXXX")
space() { echo "fnv$$-$1"; }
finish() {
    for file in "$work"/*.pid; do
        [ ! -e "$file" ] || kill "$(cat "$file")" 2>/dev/null || :
    done
    # Daemons may have started others.
    for name in 1 2 3; do ip netns pids "$(space $name)" 2>/dev/null | xargs -r kill -KILL 2>/dev/null || :; done
    wait
    for name in bridge 1 2 3; do ip netns del "$(space $name)" 2>/dev/null || :; done
    rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT TERM

net=10.76.0
ip netns add "$(space bridge)"
ip -n "$(space bridge)" link add br0 type bridge
ip -n "$(space bridge)" link set br0 up
head -c 64 /dev/urandom >"$work/key"
chmod 600 "$work/key"
{
    cat <<'CONF'
totem {
    version: 2
    cluster_name: bench
    transport: knet
    crypto_cipher: none
    crypto_hash: none
    token: 1000
    token_coefficient: 0
    consensus: 1200
}
quorum {
    provider: corosync_votequorum
}
logging {
    to_syslog: no
    to_stderr: yes
}
nodelist {
CONF
    for node in 1 2 3; do
        printf '    node {\n        ring0_addr: %s\n        nodeid: %s\n        name: n%s\n    }\n' "$net.$node" "$node" "$node"
    done
    echo '}'
} >"$work/corosync.conf"
for node in 1 2 3; do
    ip netns add "$(space "$node")"
    ip -n "$(space "$node")" link set lo up
    ip link add name eth1 netns "$(space "$node")" type veth peer name "port$node" netns "$(space bridge)"
    ip -n "$(space bridge)" link set "port$node" master br0 up
    ip -n "$(space "$node")" addr add "$net.$node/24" dev eth1
    ip -n "$(space "$node")" link set eth1 up
done

# ours NODE: its cluster-join.
ours() {
    ip netns exec "$(space "$1")" "$BIN/cluster-join" --conf "$work/cluster.conf" --node "$net.$1" \
        --state "$work/state$1" --socket "$work/$1.sock" --key "$work/key" ${boot:+--boot "$boot"} ${seal:+--seal "$seal"} \
        >>"$work/ours$1.log" 2>&1 &
    echo $! >"$work/ours$1.pid"
}
# until_true SECONDS COMMAND...: waits until the command succeeds, and gives up after that time.
until_true() {
    deadline=$(($(date +%s) + $1))
    shift
    until "$@"; do
        [ "$(date +%s)" -lt "$deadline" ] || {
            echo "$0: gave up waiting for: $*" >&2
            tail -n 5 "$work"/*.log >&2
            exit 2
        }
        sleep 0.05
    done
}
middle() { sort -g | awk '{ value[NR] = $1 } END { print value[int((NR + 1) / 2)] }'; }
# medians CASE LIMIT GOAL OURS PEER: a row from two files of times in milliseconds.
medians() { row "$1" "$(middle <"$4")" "$(middle <"$5")" ms "$2" "$3"; }
