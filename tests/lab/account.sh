#!/bin/sh
# With real Xen and without a probe: the cluster's account is within five seconds of a client's silence. Meanwhile the guest
# idle does nothing for ten minutes, and has nothing in its account. The guest calm only migrates, and is not taken for stuck.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
suspended
watchdog
stuck_boot
calm_moves
web_moves
idle
END

# away NAME [SINCE]: its downtime by cause.
away() { ask cluster-stat availability --json ${2:+--since "$(($(date +%s) - $2))s"} | jq -c "select(.domain == \"$1\").away"; }
ledger() { ask cluster-stat keys --json "xen/outages/$1" | jq -e ".value | fromjson | $2"; }
requests_of_idle() { on node1 'cd /sys/devices/vbd-$(xl domid idle)-*/statistics && cat rd_req wr_req f_req' | xargs; }

setup() {
    hosts_up 2
    cleanup clues
    start client "$LAB" net "$lab_bin/records" listen 192.168.100.254:9999
    a_kept_cluster 'xen-domctl receive' xen-keeper
    cleanup '[ "$status" = 0 ] || ask cluster-stat keys xen/outages/'
    a_raid_guest
    # Each half of a guest's mirror is a whole file system. These two write in their boot, and never again.
    on node1 'sh -e' <<'END'
vg-tool lvcreate -qq -m 1 -n idle -L 32M vg </dev/null
vg-tool lvcreate -qq -m 1 -n calm -L 32M vg </dev/null
/usr/lib/fivenines/make-guest /dev/vg/idle /dev/vg/calm </dev/null
for name in idle calm; do
    mdadm --zero-superblock /dev/vg/$name
    mount -t ext4 /dev/vg/$name /mnt
    printf '#!/bin/sh\n/bin/mount -o remount,ro / && echo rests\n' >/mnt/etc/rc
    umount /mnt
done
vg-tool lvchange -aey vg/root
mount -t ext4 /dev/vg/root /mnt
tar -chf - /lib/modules/*/modules.dep $(modprobe --show-depends xen_wdt | awk '$1 == "insmod" { print $2 }') | tar -C /mnt -xf -
printf '%s\n' PATH=/bin 'modprobe xen_wdt timeout=120' 'while echo; do sleep 2; done >/dev/watchdog' >/mnt/etc/feed
echo '::once:/bin/sh /etc/feed' >>/mnt/etc/inittab
umount /mnt
vg-tool vgchange -an vg
END
    for name in idle calm; do
        on node1 "cat >/root/$name && xen-domctl enroll --best-effort --prefer node1 /root/$name" <<END
name = "$name"
kernel = "/boot/vmlinuz-xenU"
ramdisk = "/boot/initrd.img-xenU"
memory = 128
disk = [ 'phy:vg/$name,sda1,w' ]
root = "/dev/xvda1 rw"
extra = "$guest_arguments"
END
    done
    enroll
    await node1 60 'grep rests /var/log/xen/console/guest-idle.log && grep rests /var/log/xen/console/guest-calm.log'
    idle_since=$(date +%s)
    idle_requests=$(requests_of_idle)
    all_is_whole
    for name in idle calm web; do wait_for 30 ledger $name '.boot == "writes"'; done
}

# agrees COMMAND: what it adds to web's account is what the client has had in silence.
agrees() {
    wait_for 60 is_up_by_account
    booked=$(away web | jq 'add + 0')
    mark
    "$1"
    all_is_whole
    wait_for 60 is_up_by_account
    booked=$(($(away web | jq 'add + 0') - booked))
    silence=$(awk -v from="$marked_line" 'NR > from && $2 - at > 1500 { sum += $2 - at } { at = $2 } END { print sum + 0 }' "$tmp/client")
    echo "    silence $silence ms, account $booked s; all so far: $(away web)"
    [ $((silence - 1000 * booked <= 5000 && 1000 * booked - silence <= 5000)) = 1 ] || fail "the account differs from the client's silence"
}

# The lengths of the outages are the test. vg-keeper would resume the volumes at once.
suspends_volumes() {
    on node1 'set -e; kill -STOP $(cat /run/vg-keeper.pid); dmsetup suspend --noflush --nolockfs vg-idle vg-root; sleep 10
        dmsetup resume vg-root vg-idle; kill -CONT $(cat /run/vg-keeper.pid)'
    runs_on
}
suspended() {
    agrees suspends_volumes
    [ "$silence" -ge 10000 ] || fail 'the guest has not waited'
    ask xen-domctl history web | grep 'waited for a disk'
}

calm_moves() {
    on node1 'xen-domctl migrate calm node2'
    calm_since=$(date +%s)
}

# The kernel spins for a day before it reports its panic to Xen.
hangs() {
    in_guest 'echo 86400 >/proc/sys/kernel/panic; cat /sys/class/watchdog/watchdog0/state' | grep -x active
    on "$here" 'xl sysrq web c'
    wait_for 60 is_new_boot
}
watchdog() {
    agrees hangs
    ask xen-domctl history web | grep 'hung until its watchdog'
}

is_called_stuck() { ask cluster-stat --check | grep 'CRITICAL.*web hangs on .*stuck in its boot'; }
# After a crash the guest's first program only waits.
sticks() {
    arguments=$(domain_file | sed -n 's/^extra = "\(.*\)"$/\1/p')
    on "$here" "xen-domctl set web 'extra=$guest_arguments rdinit=/bin/busybox -- sleep 9999' && xl sysrq web c"
    wait_for 60 is_called_stuck
    on "$here" "xen-domctl set web 'extra=$arguments' && xen-domctl destroy web && xen-domctl start web"
    wait_for 60 is_new_boot
}
stuck_boot() {
    agrees sticks
    ask xen-domctl history web | grep 'is stuck in its boot'
}

# Its volume is parked on both hosts.
migrates() {
    on "$here" "xen-domctl migrate web $other"
    runs_on
}
web_moves() { agrees migrates; }

idle() {
    until [ "$(date +%s)" -ge $((idle_since + 600)) ] && [ "$(date +%s)" -ge $((${calm_since-0} + 150)) ]; do sleep 1; done
    equal 'the requests of idle' "$(requests_of_idle)" "$idle_requests"
    equal 'the account of idle' "$(away idle "$idle_since")" '{}'
    equal 'the account of calm, without its move' "$(away calm "$idle_since" | jq -c 'del(.migration)')" '{}'
    for name in idle calm; do ask xen-domctl explain $name | grep "^$name: up"; done
}

run_steps
