#!/bin/sh
# Two Xen hosts and a witness with no other fencing than Xen's watchdog, and a guest on raid1 that writes records. A host
# without a majority seals itself.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
restless
cut_off
all_stopped
new_card
work_goes_on
work_is_fenced
hand_over
last_vote
twin
END
fencing=watchdog bound=20 more_programs=xen-standby

setup() {
    hosts_up 2
    cleanup clues
    a_kept_domain
    on "$here" 'echo address 10.0.0.$(hostname | tr -d a-z):5405 | /etc/cluster/seal try'
}

is_sealed() { wait_for 30 has_seal "$1"; }
boots_of_hosts() { for host in node1 node2; do on $host 'cat /proc/sys/kernel/random/boot_id'; done; }

# outage SECONDS [COMMAND]: the switch is off, and the command runs once the guest's host is sealed. No host reboots.
outage() {
    mark
    switch down
    before=$(boots_of_hosts)
    is_sealed "$here"
    "${2:-:}"
    # The length of the outage is the test.
    left=$(($1 - ($(now) - marked) / 1000))
    [ $left -le 0 ] || sleep $left
    switch up
    back=$(now)
    # What the guest has sent meanwhile comes first.
    wait_for 60 has_reports $(($(reports) + 20))
    measured 'writes go on after the switch is back' $(($(now) - back))
    equal 'the boots of the hosts' "$(boots_of_hosts)" "$before"
}
ends_well() {
    all_is_whole
    legs_are_equal
}

ports() { echo "n${here#node}eth0:public n${here#node}eth1:storage"; }
watches_frames() {
    start frames "$LAB" net python3 "$top/tests/lib/python/leaks.py" aa:00:0a:00:00:0a "$(ports)"
    listener=$pid
    on "$here" 'ping -c 1 -W 1 192.168.100.254; aoe-discover; xl network-list web' >/dev/null 2>&1 || :
}
nothing_has_leaked() {
    end "$listener"
    equal 'the frames that have left it' "$(sort -u "$tmp/frames" | xargs)" 'arp'
}

# After an outage, lost hosts get a minute more.
outage_is_forgotten() { [ $(($(now) - ${back-0})) -gt 70000 ] || sleep $((70 - ($(now) - back) / 1000)); }

# cut_off [COMMAND]: the command begins some work first. The host's ports are taken out of the switch, so that its frames
# can still be seen there.
cut_off() {
    outage_is_forgotten
    "${1:-:}"
    wait_for 30 has_filters "$here"
    mark
    for port in $(ports); do "$LAB" net ip link set "${port%:*}" nomaster; done
    is_sealed "$here"
    measured sealed $(($(now) - marked))
    watches_frames
    wait_for 30 stands "up: on $other"
    measured 'its lock is taken over' $(($(now) - marked))
    [ $(($(now) - marked)) -ge $((1000 * (bound - 5))) ] || fail "taken over before the bound of $bound s"
    [ $(($(now) - marked)) -le $((1000 * (bound + 15))) ] || fail "the bound is $bound s"
    comes_back "$other"
    on "$here" 'xl list web'
    nothing_has_leaked
    for port in $(ports); do "$LAB" net ip link set "${port%:*}" master "${port#*:}"; done
    "$LAB" wait "$here" off --timeout 120
    goes_on
    boots "$here"
    ends_well
}

# All programs of domain 0 stand still, so nothing seals it. Its kernel goes on, and its guest answers pings until the filters close.
all_stopped() {
    outage_is_forgotten
    wait_for 30 has_filters "$here"
    start pings "$LAB" net ping -i 0.2 192.168.100.101
    pinger=$pid
    on "$here" 'setsid sh -c "sleep 1; kill -STOP -1" </dev/null >/dev/null 2>&1 &'
    mark
    sleep 3
    start frames "$LAB" net python3 "$top/tests/lib/python/leaks.py" aa:00:0a:00:00:0a "$(ports)"
    wait_for 3 grep -x guest "$tmp/frames"
    end "$pid"
    # The bound is the test. It has 2 s for a slow clock, which this host lacks. The watchdog needs at least 22 s.
    sleep $((bound - ($(now) - marked) / 1000))
    start frames "$LAB" net python3 "$top/tests/lib/python/leaks.py" aa:00:0a:00:00:0a "$(ports)"
    listener=$pid
    ! "$LAB" status | grep "^$here	off" || fail 'the host is off already, so this shows nothing'
    "$LAB" wait "$here" off --timeout 60
    end "$listener"
    end "$pinger"
    ! grep -vx arp "$tmp/frames" || fail 'these frames have left it after the bound'
    comes_back "$other"
    fencings_of "$here" | tail -n 1 | grep "$bound... ms have passed" || fail "not the short bound: $(fencings_of "$here")"
    boots "$here"
    ends_well
}

# Behind the seal the links flap, and the guest reboots.
stirs() {
    watches_frames
    cables cut "$here" && cables join "$here"
    on "$here" 'ip link set eth1 down; ip link set eth1 up; xl sysrq web b'
    # The hook checks the seal three times meanwhile.
    sleep 45
    nothing_has_leaked
}
restless() {
    outage 100 stirs
    comes_back
    ! on "$here" 'dmesg | grep "goes on without"' || fail 'a copy was dropped'
    # A search for bad sectors would open each gate more than once.
    equal 'how often a gate has opened' "$(on "$here" dmesg | grep -o 'Reinstating path.*' | sort | uniq -c | awk '{ print $1 }' | sort -u)" 1
    ends_well
}

new_card() {
    mark
    cables cut "$here"
    is_sealed "$here"
    on "$here" 'ip link add late type dummy'
    # The seal is checked every 15 s, and the watchdog would wait 30 s more.
    "$LAB" wait "$here" off --timeout 25
    comes_back "$other"
    cables join "$here"
    boots "$here"
    ends_well
}

# A resync and a move are under way, and volumes are being made.
begins_work() {
    remote=/dev/etherd/e0.$((${other#node} - 1))
    head -c 96M /dev/urandom >"$tmp/bytes"
    on "$here" "vg-tool lvcreate -qq -y -n moved -L 96M vg /dev/vdc && vg-tool lvcreate -qq -y -aey -n copied -L 96M vg /dev/vdc &&
        dd of=/dev/vg/moved bs=1M iflag=fullblock oflag=direct status=none &&
        dd if=/dev/vg/moved of=/dev/vg/copied bs=1M iflag=direct oflag=direct conv=fsync status=none" <"$tmp/bytes"
    on "$here" "rm -f /run/enough; echo 1000 >/proc/sys/dev/raid/speed_limit_max; vg-tool lvconvert -y -m 1 vg/copied $remote"
    start made on "$here" 'until [ -e /run/enough ]; do n=$((n + 1)); vg-tool lvcreate -qq -an -Zn -l 1 -n new$n vg 2>/dev/null && echo new$n; sleep 1; done'
    maker=$pid
    wait_for 30 grep new "$tmp/made"
    start pvmove.log on "$here" "vg-tool pvmove -i 1 -n moved /dev/vdc $remote"
    on "$here" 'timeout 120 sh -c "until cluster-stat keys lvm/groups/ | grep -q moves.:1; do :; done"'
    ! grep 100.00 "$tmp/pvmove.log" || fail 'the move was too quick'
}
# has_the_bytes VOLUME HOST: on that host's disk.
has_the_bytes() {
    on "$2" "sync /dev/vdc; vg-tool lvs -a --noheadings -o seg_pe_ranges vg/$1" | tr :- '  ' | while read -r disk first last; do
        [ "$disk" != /dev/vdc ] || dd if="$LAB_DIR/$2/vdc.img" bs=1M skip=$((1 + 4 * first)) count=$((4 * (last - first + 1))) status=none
    done | cmp - "$tmp/bytes"
}
# work_ends SOURCE TARGET
work_ends() {
    on "$1" 'touch /run/enough; echo 200000 >/proc/sys/dev/raid/speed_limit_max; vg-tool lvchange -aey vg/copied'
    wait "$maker" || :
    await "$1" 60 'vg-tool lvs -a >/run/lvs && ! grep pvmove /run/lvs && grep " copied .*100.00" /run/lvs'
    has_the_bytes moved "$2"
    has_the_bytes copied_rimage_1 "$2"
    on "$2" "vg-tool vgck vg && vg-tool lvs $(sed -n 's|^new|vg/&|p' "$tmp/made" | xargs)" >/dev/null
    legs_in_sync_are_equal vg/copied
    on "$1" 'vg-tool lvremove -qq -y -S "lv_name =~ \"^(new|moved|copied$)\"" vg'
}
work_goes_on() {
    begins_work
    outage 80
    runs_on
    work_ends "$here" "$other"
    ends_well
}
work_is_fenced() {
    cut_off begins_work
    work_ends "$other" "$here"
}

# The switch fails when the guest is suspended, and neither host knows yet who gets it.
hand_over() {
    start migrate.log on "$here" "xen-domctl migrate web $other"
    mover=$pid
    on "$here" 'timeout 300 sh -c "until xl list | grep -q \"^web.* ---s\"; do :; done"'
    outage 80
    wait "$mover" || :
    cat "$tmp/migrate.log"
    runs_on
    ends_well
    await "$other" 30 '! xl list | grep web'
}

has_votes() { on "$here" 'cluster-stat --json' | jq -e ".quorate and .votes == $1 and .votes_expected == $2"; }
# The witness is off, and the idle host shuts down. Then that host is dead, and the witness stops as its unit does.
last_vote() {
    mark
    end "$witness"
    wait_for 30 has_votes 2 3
    on "$other" 'ln -sf xen-domctl /opt/fivenines/node-drain; sync; node-drain' || [ $? = 1 ]
    # cluster-join finds the signs of a shutdown by systemd, and init cannot start it again.
    on "$other" 'mkdir -p /run/systemd/system /run/cluster; : >/run/cluster/going-down; daemon=$(pidof cluster-join)
        : >/run/nothing; mount --bind /run/nothing "$(readlink /proc/$daemon/exe)"; kill $daemon'
    await "$other" 30 '! pidof cluster-join'
    "$LAB" kill "$other"
    has_votes 1 1
    # The absence is the test: it outlasts the lease and the grace.
    sleep $bound
    runs_on 10000
    boots "$other"
    wait_for 120 has_votes 2 3
    witness_starts
    wait_for 60 all_joined
    on "$other" 'node-drain --end'
    ends_well

    "$LAB" kill "$other"
    wait_for 30 has_votes 2 3
    wait_for 60 are_current "$(half "$here")"
    goes_on
    mark
    CLUSTER_SOCKET=$tmp/witness.sock SERVICE_RESULT=success "$lab_bin/cluster-leave" --wait
    has_votes 1 1
    sleep $bound
    runs_on 10000
    witness_starts
    wait_for 30 has_votes 2 3
    boots "$other"
    ends_well
}

has_twin() { ask cluster-stat | grep "up, twin on $other, lag"; }
queue_is_open() {
    filters=$(on "$here" '/usr/sbin/tc filter show dev standby$(xl domid web) egress')
    equal "the filters of the guest's queue" "$filters" ''
}
twin() {
    # Under emulation a guest needs most of the default epoch to resume.
    for host in node1 node2; do daemon $host standby /opt/daemon xen-standby --epoch 1000; done
    on "$here" 'xen-domctl enroll web --standby'
    wait_for 100 has_twin
    outage 80 queue_is_open
    runs_on
    wait_for 100 has_twin
    on "$here" 'xen-domctl enroll web --reset standby'
    await "$other" 30 '! xl list | grep web'
    ends_well
}

run_steps
