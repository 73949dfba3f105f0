#!/bin/sh
# All hosts lose their power, and the one that had a domain stays off. It gets a minute to boot, not the ten minutes of
# boot_delay. Then it is fenced, and the domain starts on another host.
. "$(dirname -- "$0")/lib.sh"
# shellcheck source=tests/cluster/lib.sh
. "$(dirname -- "$0")/cluster/lib.sh"
# shellcheck source=tests/cluster/fences.sh
. "$(dirname -- "$0")/cluster/fences.sh"
# shellcheck source=tests/xen/keepers.sh
. "$(dirname -- "$0")/xen/keepers.sh"
# shellcheck source=tests/cluster/spaces.sh
. "$(dirname -- "$0")/cluster/spaces.sh"

spaces 3
states_in_memory
cluster_of 3
guest web 64 vg/spare
on 1 xen-domctl enroll "$tmp/web.cfg" --prefer "$net.1,$net.2"
wait_for 30 counted web 1
for number in 3 2 1; do power_cut "$number"; done
began=$(date +%s)
for number in 2 3; do power_on "$number"; done
between_looks=1
wait_for 45 runs web 2
switched 1 1 || fail 'host 1 was not fenced'
[ $(($(date +%s) - began)) -ge 60 ] || fail 'host 1 had no time to boot'
