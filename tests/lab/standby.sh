#!/bin/sh
# A guest with a paused twin keeps its boot, its connection and its records through one failure after the other.
# `scripts/soak standby' repeats the power cut, and adds an hour of checkpoints.
#
# With GUEST=debian the guest has systemd and 224 MiB. EPOCH is the time between two checkpoints, in milliseconds.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts and the guest
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/steps.sh"
# Some steps hold the switch back, and the others are quicker with it. lab/sealing has a twin with the watchdog.
fencing=switch more_programs=xen-standby between_looks=1
# The wait for a new twin doubles with each one that fails. It begins again on another host, and with a new daemon.
steps_are "$@" <<END
setup
booted
enrolled
$(printf '%s enrolled\n' remus_killed saver_killed feed_killed twin_killed receiver_killed power_cut \
    restorer_killed others_killed killed_in_first_copy twin_killed_in_failover receiver_killed_in_failover twin_lost \
    slow_fencing twin_killed_in_fencing receiver_killed_in_fencing twin_killed_before_its_answer \
    storage_cable twins_storage_cable public_cable twins_public_cable isolated held neighbours backed_up changed maintained lasts \
    killed_in_renewal renewed cut_in_renewal own_script burst restless hangs rebooted second_disk finish)
END

setup() {
    hosts_up 2
    cleanup clues
    start client "$LAB" net "$lab_bin/records" listen 192.168.100.254:9999
    # Under emulation a guest needs most of the default epoch to resume.
    a_kept_cluster 'xen-domctl receive' xen-keeper "xen-standby --epoch ${EPOCH:-1000}"
    if [ "${GUEST-}" = debian ]; then a_debian_raid_guest; else a_raid_guest; fi
    # xen-standby refuses the twin of a larger guest, for want of memory in the lab's domain 0.
    if [ "${GUEST-}" = debian ]; then enroll debian '' 'memory = 224'; else enroll; fi
    wait_for 200 has_reports 1
    all_is_whole
    connects
}

twin() { ask cluster-stat keys xen/twins/ | grep -o '[-0-9a-f]\{36\}'; }
has_twin() { wait_for 100 twin && former=$(twin); }
is_given_up() { [ "$(twin)" != "$former" ]; }
has_new_twin() { wait_for 30 is_given_up && has_twin; }

# connects: the guest counts on one TCP connection, into $tmp/numbers.
connects() {
    start numbers "$LAB" net bash -c 'exec 3<>/dev/tcp/192.168.100.101/23 && echo "$0" >&3 && exec cat <&3' \
        'n=0; while echo $((n += 1)); do read -r -t 0.2 _ <>/dev/pause; done'
}
numbers() { wc -l <"$tmp/numbers"; }
has_numbers() { [ "$(numbers)" -ge "$1" ]; }
# Nobody outside has noticed more than a pause.
lives_on() {
    runs_on
    wait_for 60 has_numbers $(($(numbers) + 5))
    head -n "$(numbers)" "$tmp/numbers" | awk '$1 != NR { exit 1 }' || fail 'a number is missing, or has come twice'
}
boots_elsewhere() {
    comes_back "$other"
    boots "$here"
    all_is_whole
    connects
}
at_random() { sleep "$(shuf -i 0-2 -n 1).$(shuf -i 0-9 -n 1)"; }

enrolled() {
    example --on "$here" xen-standby.8 enroll
    has_twin
    ask cluster-stat | grep "up, twin on $other, lag"
    equal "the twin's devices" "$(on "$other" 'ls /sys/bus/xen-backend/devices; dmsetup ls')" 'No devices found'
    lives_on
}

fencings() { awk '/ is fenced / { n++ } END { print n + 0 }' "$tmp/witness.log"; }
has_fencings() { [ "$(fencings)" -ge "$1" ]; }
# card HOST: what Xen's script does for the guest's card.
card() {
    on "$1" 'id=$(xl domid web) && cd /sys/class/net/vif$id.0 && cat address flags mtu master/uevent | grep -v IFINDEX &&
        xenstore-read /local/domain/$id/device/vif/0/mtu'
}

power_cut() {
    has_twin
    next=$(($(fencings) + 1)) its_card=$(card "$here")
    at_random
    echo "The power of $here is cut. The connection has brought the numbers 1 to $(numbers)."
    mark
    "$LAB" kill "$here"
    (between_looks=0.1 && wait_for 30 has_fencings $next)
    measured fencing $(($(now) - marked))
    lives_on
    equal 'its card' "$(card "$other")" "$its_card"
    echo "The same connection goes on from $other, with each number once: $(tail -n 5 "$tmp/numbers" | xargs) ..."
    boots "$here"
    all_is_whole
}

own_script() {
    on "$other" 'echo "touch /run/own-script" >>/etc/xen/scripts/vif-bridge'
    twin_killed
    power_cut
    on "$here" 'rm /run/own-script && sed -i /own-script/d /etc/xen/scripts/vif-bridge'
}

# The same without a twin, to compare with.
booted() {
    "$LAB" kill "$here"
    boots_elsewhere
}

twin_lost() {
    has_twin
    mark
    "$LAB" kill "$other"
    wait_for 30 is_given_up
    lives_on
    boots "$other"
    all_is_whole
}

# unplugged HOST CABLE COMMAND...: until the command succeeds. The guest may move meanwhile.
unplugged() {
    has_twin
    mark
    cable="$1 $2"
    "$LAB" cut "$1" "$2"
    shift 2
    wait_for 90 "$@"
    lives_on
    "$LAB" join "${cable% *}" "${cable#* }"
    all_is_whole
}
storage_cable() { unplugged "$here" eth1 is_given_up; }
twins_storage_cable() { unplugged "$other" eth1 is_given_up; }
public_cable() { unplugged "$here" eth0 stands "up: on $other"; }
twins_public_cable() { has_twin && unplugged "$other" eth0 has_reports $(($(reports) + 30)); }

# The guest runs on behind the cut cables until its host is fenced. What it does there must never be seen.
isolated() {
    has_twin
    mark
    cables cut "$here"
    is_off_before_the_start
    lives_on
    cables join "$here"
    boots "$here"
    all_is_whole
}

# kills HOST PATTERN: the processes with that command line.
kills() { on "$1" "kill -KILL \$(/usr/bin/ps -eo pid,args | awk '\$2 != \"sh\" && /$2/ && !/awk/ { print \$1 }')"; }
killed() {
    has_twin
    at_random
    mark
    kills "$@"
    wait_for 30 is_given_up
    lives_on
}
feed_killed() { killed "$here" 'xen-standby'; }
remus_killed() { killed "$here" 'xl remus'; }
saver_killed() { killed "$here" 'libxl-save-helper'; }
twin_killed() { killed "$other" 'xen-standby'; }
receiver_killed() { killed "$other" 'xl migrate-receive'; }
restorer_killed() { killed "$other" 'libxl-save-helper'; }

others_killed() {
    has_twin
    for daemon in 'xen-keeper|vg-keeper|aoe-vblade|nvme-disks|xen-domctl (receive|migrate-pipe)' cluster-join; do
        for victim in "$here" "$other"; do
            kills "$victim" "$daemon"
            wait_for 30 all_joined
            lives_on
        done
    done
}

killed_in_first_copy() {
    feed_killed
    for victim in "$other xen-standby" "$here xl remus" "$here xen-standby" "$other xl migrate-receive" "$here libxl-save-helper"; do
        await "$other" 100 "xl domid web--incoming | grep -vx '${copied-}'"
        copied=$(on "$other" 'xl domid web--incoming')
        kills "${victim%% *}" "${victim#* }"
        lives_on
    done
}

# killed_in_failover PATTERN: while the twin gets its devices. The guest boots then, and loses no record.
killed_in_failover() {
    has_twin
    on "$other" "mkdir -p /etc/xen/scripts/vif-post.d; cat >/etc/xen/scripts/vif-post.d/wait.hook; chmod +x /etc/xen/scripts/*/wait.hook" <<'END'
rm /etc/xen/scripts/vif-post.d/wait.hook; mkfifo /run/built; read -r _ </run/built
END
    mark
    "$LAB" kill "$here"
    await "$other" 30 'test -e /run/built && test -e /dev/vg/root'
    kills "$other" "$1"
    on "$other" 'echo 1<>/run/built; rm /run/built'
    boots_elsewhere
}
twin_killed_in_failover() { killed_in_failover xen-standby; }
receiver_killed_in_failover() { killed_in_failover 'xl migrate-receive'; }

# before_the_fencing COMMAND...: a power cut, and the switch waits until the twin has its devices and the command has run. Real
# hosts need less time for the devices than for a fencing.
before_the_fencing() {
    has_twin
    mark
    cleanup "kill -CONT $power_switch"
    kill -STOP "$power_switch"
    "$LAB" kill "$here"
    await "$other" 30 'ls -l /proc/*/fd/1 | grep xl-web--incoming'
    "$@"
    kill -CONT "$power_switch"
}
slow_fencing() {
    before_the_fencing on "$other" '! xen-domctl create web && xl list | grep "web--incoming .* --p---" && ! test -e /dev/vg/root'
    lives_on
    boots "$here"
    all_is_whole
}
twin_killed_in_fencing() {
    before_the_fencing kills "$other" xen-standby
    boots_elsewhere
}
receiver_killed_in_fencing() {
    before_the_fencing kills "$other" 'xl migrate-receive'
    boots_elsewhere
}
# The guest goes on already, but xen-standby has not said so: a FIFO keeps it waiting for the card.
twin_killed_before_its_answer() {
    carrier='/sys/class/net/vif*.0/carrier'
    before_the_fencing on "$other" "mkfifo /run/carrier && mount --bind /run/carrier $carrier"
    lives_on
    on "$other" "umount -l $carrier && rm /run/carrier"
    mark
    kills "$other" xen-standby
    boots_elsewhere
}

# While the twin confirms nothing and the cluster cannot record that, nothing leaves the guest. The twin is stale afterwards.
held() {
    has_twin
    on "$other" 'kill -STOP $(cat /run/xen-standby.pid)'
    on "$here" 'mv /run/cluster/cluster-join.sock /run/cluster/hidden'
    await "$here" 30 'dmesg | tail -n 20 | grep "output is still held back"'
    output() { echo "$(reports) $(numbers) $(on "$here" 'dd if=/dev/mapper/vg-root-path bs=4M iflag=direct status=none | cksum')"; }
    equal 'its packets and its volume' "$(output)" "$(output)"
    on "$here" 'mv /run/cluster/hidden /run/cluster/cluster-join.sock'
    lives_on
    mark
    "$LAB" kill "$here"
    on "$other" 'kill -CONT $(cat /run/xen-standby.pid)'
    boots_elsewhere
}

# However long its packets wait, the network finds the guest. Here whatever would be held is dropped.
neighbours() {
    has_twin
    queue=standby$(on "$here" 'xl domid web')
    on "$here" "/usr/sbin/tc qdisc add dev $queue clsact && /usr/sbin/tc filter add dev $queue egress bpf da bytecode '1,6 0 0 2'"
    for address in 192.168.100.101 fe80::a800:aff:fe00:a; do
        "$LAB" net ip neighbour flush to $address dev public
        fails 1 "$LAB" net ping -I public -w 10 $address
        "$LAB" net ip neighbour show to $address dev public | grep aa:00:0a:00:00:0a || fail "$address was not found"
    done
    on "$here" "/usr/sbin/tc qdisc del dev $queue clsact"
    lives_on
}

backed_up() {
    give_scripts "$here"
    has_twin
    on "$here" 'domu-backup web /var/web.backup && domu-restore --check /var/web.backup && rm /var/web.backup'
    lives_on
}

changed() {
    has_twin
    on "$other" 'xen-domctl set web memory=124'
    has_new_twin
    lives_on
}

maintained() {
    has_twin
    on "$other" "xen-domctl maintenance $here on"
    wait_for 100 stands "up: on $other"
    lives_on
    on "$other" "xen-domctl maintenance $here off"
    wait_for 100 stands "up: on $here"
    all_is_whole
}

rebooted() {
    has_twin
    mark
    in_guest '(sleep 5; reboot) >/dev/null 2>&1 </dev/null & :'
    comes_back "$here"
    is_given_up || fail 'the twin of the former boot may run'
    connects
}

# The guest's kernel goes on taking checkpoints, but its service is gone.
hangs() {
    on "$here" 'xen-domctl enroll web --probe 192.168.100.101:23 --probe-restart 10'
    has_twin
    lives_on
    mark
    wait_for 90 has_numbers $(($(numbers) + 30))
    ! is_given_up || fail 'its held answers were taken for a hang'
    in_guest '(sleep 5; ip link set eth0 down) >/dev/null 2>&1 </dev/null & :'
    wait_for 90 is_given_up
    comes_back "$here"
    on "$here" 'xen-domctl enroll web --reset probe --reset probe-restart'
    connects
}

# Each file replaces an earlier one, because the disk is small. Some are flushed at once, and the others several at a time.
burst() {
    has_twin
    in_guest '(for n in $(seq 200); do
            dd if=/dev/zero of=/var/burst$((n % 10)) bs=1M count=1 status=none conv=notrunc$([ $n -gt 50 ] || echo ,fsync) || exit
            [ $((n % 10)) != 0 ] || sync
        done; rm /var/burst?; echo over >/dev/burst) >/dev/null 2>&1 </dev/null & :'
    wait_for 400 burst_is_over
    ! is_given_up || fail 'the twin was given up'
    lives_on
}
burst_is_over() { is_given_up || in_guest 'cat /dev/burst && rm /dev/burst' | grep -x over; }

# No emulated guest is copied within this limit.
restless() {
    has_twin
    on "$here" 'xen-domctl enroll web --max-pause 0.1 && xen-domctl pause web && xen-domctl unpause web'
    await "$here" 400 'cluster-stat --check | grep "max-pause.* after 5 failures"'
    lives_on
    equal 'its cap' "$(on "$here" 'xl sched-credit2 -d web' | awk 'END { print $NF }')" 0
    on "$here" 'xen-domctl enroll web --reset max-pause'
    has_twin
    equal 'why it has no twin' "$(ask cluster-stat keys xen/no-twin/)" ''
}

# The same twin lasts for $SOAK seconds. The programs leak no memory, but for xl remus: see `renewed'. Their buffers grow
# once for the largest checkpoint, whenever that comes. A leak shows in most of the eight periods.
lasts() {
    has_twin
    peak() {
        for programs in "$here xen-standby" "$other xen-standby xl"; do
            on "${programs%% *}" "for pid in \$(pidof ${programs#* } libxl-save-helper); do cat /proc/\$pid/status; done"
        done | awk '/^VmHWM/ { sum += $2 } END { print sum }'
    }
    peak >"$tmp/peaks"
    for _ in $(seq 8); do
        sleep $((${SOAK:-120} / 8))
        peak >>"$tmp/peaks"
    done
    ! is_given_up || fail 'the twin was given up'
    echo "    peak memory: $(xargs <"$tmp/peaks") KiB"
    awk 'NR > 1 && $1 > 1.01 * last { rises++ } { last = $1 } END { exit rises > 3 }' "$tmp/peaks" || fail 'the memory grows'
    lives_on
}

# In the lab xl remus needs hours to leak that much, so its size is forged.
leaks() {
    has_twin
    mark
    on "$here" 'status=/proc/$(/usr/bin/ps -C xl -o pid,args | awk "/remus/ { print \$1 }")/status
        sed "/^RssAnon/s/[0-9][0-9]*/32768/" $status >/run/status && mount --bind /run/status $status'
    wait_for 30 is_given_up
    ask cluster-stat | grep "up, renews its twin on $other"
}
renewed() {
    has_twin
    its_log=$(on "$here" "ls -l /proc/*/fd/1 | grep -o '/var/log/xen/xl-web.*'")
    on "$here" "seq 200000 >>$its_log"
    leaks
    ! ask cluster-stat --check | grep twin || fail 'each renewal would bring an alert'
    has_twin
    [ "$(on "$here" "wc -c <$its_log")" -lt 100000 ] || fail "xl's log has not been emptied"
    lives_on
    power_cut
}
# The record of a renewal must not outlast its feed, or it would hide that there is no twin.
killed_in_renewal() {
    leaks
    kills "$here" xen-standby
    await "$here" 30 "cluster-stat --check | grep twin"
    lives_on
}
# The former twin is stale, and the new one is not whole.
cut_in_renewal() {
    leaks
    lives_on
    mark
    "$LAB" kill "$here"
    boots_elsewhere
}

is_resynced() { copies_of web --json | jq -se 'length == 4 and all(.current)'; }
# With a second card too. Only `finish' can follow this step, because all_is_whole expects one volume.
second_disk() {
    a_raid data 8
    on node1 'vg-tool lvchange -an vg/data'
    enroll xenU "'phy:vg/data,sdb,w'" "vif = [ 'mac=aa:00:0a:00:00:0a, bridge=xenbr0', 'bridge=xenbr0' ]"
    on "$here" 'xen-domctl shutdown web && xen-domctl create web'
    comes_back "$here"
    connects
    has_twin
    mark
    in_guest 'echo before | dd of=/dev/xvdb conv=fsync status=none'
    "$LAB" kill "$here"
    lives_on
    equal 'the carriers of both cards' "$(on "$other" 'cat /sys/class/net/xenbr0/lower_vif*/carrier' | xargs)" '1 1'
    in_guest 'echo after | dd of=/dev/xvdb bs=4k seek=1 conv=fsync status=none'
    equal 'the second disk' "$(dd if="$LAB_DIR/$other/vdc.img" bs=8k count=1 status=none iflag=skip_bytes \
        skip="$(place data "image_$((${other#node} - 1))")" | grep -ao 'before\|after' | xargs)" 'before after'
    boots "$here"
    wait_for 60 all_joined
    wait_for 60 is_resynced
    have_equal_bytes data
}

finish() {
    has_twin
    on "$other" 'xen-domctl shutdown web'
    for host in node1 node2; do await $host 30 '! { xl list; dmsetup ls; ls /sys/class/net; } | grep "web\|vg-\|standby"'; done
    have_equal_bytes root
    on "$here" "vg-tool lvchange -aey vg/root && e2fsck -fn /dev/vg/root && mount -t ext4 -o ro /dev/vg/root /mnt &&
        records check /mnt/var/records --upto $(acknowledged) && umount /mnt && vg-tool lvchange -an vg/root"
}

marked_step() {
    mark
    run_step "$1"
}
run_steps marked_step
