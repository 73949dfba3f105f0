#!/bin/sh
# With real Xen and a probe: the cluster's account agrees with a client's silence, and settings are tried by the real xl.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
settings
lost_bridge
seal
vlan
reboot_loop
END

setup() {
    hosts_up 2
    cleanup clues
    a_kept_domain
    on "$here" 'xen-domctl set web --probe 192.168.100.101:23'
}

settings() {
    fails 1 on "$other" 'xen-domctl set web tsc_mode=fast'
    grep 'xl says: .*tsc_mode' "$tmp/err"
    on "$other" 'xen-domctl set web memory=160 && xen-domctl restart web'
    comes_back
    all_is_whole
    on "$here" 'xl list web' | grep -E ' (159|160) '
    on "$here" 'cluster-stat --metrics -' >"$tmp/metrics"
    for name in cpu_seconds disk_written_bytes card_sent_bytes; do grep "^fivenines_domain_${name}_total{.*} [1-9]" "$tmp/metrics"; done
}

# The lengths of these outages are the test.
lost_bridge() {
    on "$here" 'ip link set xenbr0 down; sleep 8; ip link set xenbr0 up'
    runs_on
}
seal() {
    switch down
    sleep 60
    has_seal "$here"
    switch up
    runs_on
}

vlan() {
    example --on "$other" fivenines-guide.7 vlan
    on node1 'ls -d /sys/class/net/xenbr0v30/brif/vif*'
    on "$other" 'xen-domctl set web vlan= && xen-domctl restart web'
    comes_back
}

# The guest's first program reboots it.
reboot_loop() {
    arguments=$(domain_file | sed -n 's/^extra = "\(.*\)"$/\1/p')
    on "$other" "xen-domctl set web 'extra=$guest_arguments rdinit=/bin/busybox -- reboot -f' && xen-domctl restart web"
    wait_for 120 stands 'reboots again and again'
    fails 2 ask cluster-stat --check
    on "$other" "xen-domctl set web 'extra=$arguments' && xen-domctl destroy web && xen-domctl start web"
    comes_back
}

counted() {
    all_is_whole
    opens_account
    mark
    "$1"
    all_is_whole
    account_agrees
}
run_steps counted
