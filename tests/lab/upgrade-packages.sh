#!/bin/sh
# The README's cluster is made with the packages of 0.6.0 on stock hosts, and upgraded with the guide's commands while its guest
# writes. Then one host goes back to 0.6.0, and takes the guest over after a power cut.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
packages
cluster packages
guest cluster
other_hosts guest
last_host other_hosts
way_back last_host
failover way_back
END
. "$top/tests/lib/readme-cluster.sh"
. "$top/tests/lib/released.sh"
# shellcheck disable=SC2034 # for readme-cluster.sh
readme_edits='s/cluster-setup create/& --transport nvme/; s/domu-new web/& --own-kernel/'
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$top/Cargo.toml" | head -n 1)

have_versions() { equal 'the versions' "$(on node3 'cluster-stat nodes --json' | jq -r .version | xargs)" "$*"; }
# gets_packages NODE: the old ones are kept, as the guide says.
gets_packages() { tar -C "$tmp/packages" -c . | on "$1" 'cd; mkdir old; mv fivenines-*.deb old; tar -x --no-overwrite-dir'; }

packages() {
    released_packages 36cf108a
    cp -r "$old" "$tmp/packages"
    on_all installs
    rm -r "$tmp/packages"
    builds_packages
    on_all gets_packages
}
cluster() { makes_cluster; }
guest() {
    makes_web
    have_versions 0.6.0 0.6.0 0.6.0
    find_web
    # Under emulation each 100 MiB add a minute to a move.
    types "$from" 'xen-domctl mem-set web 160'
}

is_home() { [ "$(host_of_web)" = "$home" ]; }
# rolls 'NODE...' COMMAND...: the command reboots these nodes, which stay off in the lab. The guest does not boot for it, and loses
# no number.
rolls() {
    rebooting=$1 boot=$(in_guest "$this_boot") home=$(host_of_web)
    shift
    counts
    start rolled.log "$@"
    rolling=$pid
    for host in $rebooting; do
        until "$LAB" wait "$host" off --timeout 10 2>/dev/null; do running "$rolling" || fail "$(cat "$tmp/rolled.log")"; done
        "$LAB" start "$host"
    done
    wait "$rolling" || fail "$(cat "$tmp/rolled.log")"
    # rolling-upgrade ends when the last guest is on its way back.
    wait_for 150 is_home
    counts_on
    all_is_well
    has_all_numbers
    equal "the guest's boot" "$(in_guest "$this_boot")" "$boot"
}

other_hosts() {
    rolls 'node2 node3' example fivenines-guide.7 upgrade
    have_versions 0.6.0 "$version" "$version"
}
last_host() {
    rolls node1 types node2 "$(grep '^rolling-upgrade ' "$tmp/rolled.log")"
    have_versions "$version" "$version" "$version"
    gets_short_bound "$home"
    types "$home" 'xen-domctl scrub web'
}
# A drained host soon drops its filters, and a reboot takes them too. So a lock keeps them until the packages are installed, and
# the look for them comes before the reboot.
way_back() {
    on node2 'cat >/root/ends-filters' <<'END'
set -e
has_filters() { for card in eth0 eth1; do tc filter show dev $card egress; tc filter show dev $card ingress; done | grep 0x5ea1; }
for _ in $(seq 120); do ! has_filters >/dev/null || break; sleep 1; done
has_filters || { echo 'there are no filters before the downgrade'; exit 1; }
"$@"
! has_filters || { echo 'the downgrade has left these filters'; exit 1; }
END
    rolls node2 example fivenines-guide.7 downgrade 's|apt-get|clvm-lock V_none -- sh /root/ends-filters &|'
    have_versions "$version" 0.6.0 "$version"
}
failover() {
    [ "$(host_of_web)" = node1 ] || types node2 'xen-domctl migrate web node1'
    survives_power_cut
    gets_power_back
}

run_steps
