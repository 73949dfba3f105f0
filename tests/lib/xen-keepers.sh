# Sourced by tests/xen/keeper*.sh after base.sh, cluster.sh and fences.sh: hosts on loopback addresses, each
# with its own cluster-join, xen-keeper, xl and switch. Only the programs of Xen and vg-tool are replaced, by scripts in
# this folder.
# shellcheck shell=sh disable=SC2154 # net and tmp are the others'
requires jq python3 xen-domctl xen-keeper
: >"$tmp/vmlinuz"
# The folder with xl and vg-tool.
tools=$top/tests/lib/mocks

# A host's daemon needs no network of its own here.
settle() { join "$1"; }

# on NUMBER COMMAND...: run a command on that host.
on() {
    on_host=$1
    shift
    env PATH="$top/tests/lib/mocks:$PATH" CLUSTER_SOCKET="$tmp/$on_host.sock" CLUSTER_CONF="$tmp/cluster.conf" XL="$tools/xl" \
        XL_STATE="$tmp/h$on_host/xl" XL_LOGS="$tmp/h$on_host/log" XEN_DOMCTL_RUN="$tmp/h$on_host/run" \
        XEN_KEEPER_RUN="$tmp/h$on_host/keeper" XEN_KEEPER_STATE="$tmp/h$on_host/lib" \
        DPKG_ADMINDIR="$tmp/no-packages" VG_TOOL="$tools/vg-tool" VG_HOST="$on_host" VG_STATE="$tmp/vg" "$@"
}
# keeper NUMBER: start that host's keeper. It ends with the host's power.
keeper() {
    rm -f "$tmp/h$1/ready"
    mkfifo "$tmp/h$1/ready"
    # shellcheck disable=SC2016 # expanded by that sh
    start "keeper$1-$(date +%s%N).log" on "$1" sh -c 'echo $$ >"$1/keeper.pid"; exec xen-keeper --ready-fd 8 8>"$1/ready"' sh "$tmp/h$1"
    cleanup "end \"\$(cat '$tmp/h$1/keeper.pid')\""
    timeout 120 head -c 1 "$tmp/h$1/ready" >"$tmp/h$1/is-ready"
    [ -s "$tmp/h$1/is-ready" ] || fail "the keeper of host $1 is not ready: $(cat "$tmp"/keeper"$1"-*.log)"
    cat "$tmp/h$1/keeper.pid" >>"$tmp/room/$1.power"
}
power_on() {
    mkdir -p "$tmp/h$1/xl/domains" "$tmp/h$1/log"
    power "$1"
    keeper "$1"
}
# power_cut NUMBER: everything on that host ends, its guests too.
power_cut() {
    while read -r process; do ! was_started "$process" || kill -KILL "$process" || :; done <"$tmp/room/$1.power"
    rm -rf "$tmp/h$1/xl/domains" "$tmp/h$1/run" "$tmp/h$1/keeper" "$tmp/vg"/*."$1"
}
# cluster_of COUNT: that many hosts with their keepers.
cluster_of() {
    fence_conf "$1" "keyfile=\"$tmp/key\""
    for number in $(seq "$1"); do power "$number"; done
    for number in $(seq "$1"); do
        mkdir -p "$tmp/h$number/xl/domains" "$tmp/h$number/log"
        quorate "$number"
        keeper "$number"
    done
    for number in $(seq "$1"); do wait_for 20 reported "$number"; done
}
reported() { ctl 1 "{\"id\":1,\"op\":\"get\",\"key\":\"xen/host/$net.$1\"}" | grep -q '"room'; }
member() { ctl 2 '{"id":1,"op":"status"}' | jq -e ".ok.status.members[] | select(.name == \"$net.$1\").state == \"member\"" >/dev/null; }
fencing_fails() { ctl 2 '{"id":1,"op":"fences"}' | jq -e '.ok.fences.pending[0].attempts > 0' >/dev/null; }
planned_nothing() { ctl 2 '{"id":1,"op":"get","key":"xen/plan"}' | jq -e '.ok.key.entry == null' >/dev/null; }

# guest NAME MEMORY VOLUME: write the domain file $tmp/NAME.cfg.
guest() {
    printf 'name = "%s"\nkernel = "%s"\nmemory = %s\ndisk = [ "phy:/dev/%s,xvda,w" ]\n' "$1" "$tmp/vmlinuz" "$2" "$3" \
        >"$tmp/$1.cfg"
}
# place NAME: the numbers of the hosts where xl has the domain.
place() { (cd "$tmp" && for file in h*/xl/domains/"$1"; do [ ! -e "$file" ] || echo "$file"; done | sed 's/^h//; s|/.*||' | tr '\n' ' ' | sed 's/ $//'); }
# runs NAME NUMBER: only that host has the domain, and xl has finished building it. Until then xl overwrites its state.
runs() { [ "$(place "$1")" = "$2" ] && ! grep -qs -- --p--- "$tmp/h$2/xl/domains/$1"; }
nowhere() { [ -z "$(place "$1")" ] && ! ctl 2 '{"id":1,"op":"locks"}' | grep -q "\"D_$1\""; }
# kept NAME: what the cluster wants of the domain.
kept() { on 2 xen-domctl list --cluster --json 2>/dev/null | jq -r "select(.name == \"$1\").kept"; }
# counted NAME NUMBER: the domain's outages say that it runs on that host.
counted() {
    ctl 2 "{\"id\":1,\"op\":\"get\",\"key\":\"xen/outages/$1\"}" | jq -e ".ok.key.entry.value | fromjson.place.host == \"$net.$2\""
}
# started: how many domains were built on all hosts.
started() { cat "$tmp"/h*/xl/last-id 2>/dev/null | awk '{ sum += $1 } END { print sum + 0 }'; }
# ends NAME CODE: the guest ends by itself, as xl tells it in its log.
ends() {
    host=$(place "$1")
    printf 'Domain 1 has shut down, reason code %s 0x%s\nDone. Exiting now\n' "$2" "$2" >"$tmp/h$host/log/xl-$1.log"
    rm "$tmp/h$host/xl/domains/$1"
    : >"$tmp/h$host/xl/released"
}
# receive NUMBER: start that host's receiving daemon.
receive() {
    # shellcheck disable=SC2016 # expanded by that sh
    start "receive$1.log" on "$1" sh -c 'echo $$ >"$1/receive.pid"; exec xen-domctl receive' sh "$tmp/h$1"
    cleanup "end \"\$(cat '$tmp/h$1/receive.pid')\""
    wait_for 30 grep -q 'receiving domains on' "$tmp/receive$1.log"
}
