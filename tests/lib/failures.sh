# Sourced by tests/lab/failures.sh: its cluster, and the words that the files in tests/failures are written in.
#
# Looking into an emulated host slows it down. So the guest reports its records to a client on this machine, and the
# witness on this machine answers the questions about the cluster.
# shellcheck shell=sh disable=SC2154,SC2034 # variables are shared with the other libraries and the failures
. "$top/tests/lib/legs.sh"
between_looks=0.3
votes=${VOTES:-3}
here=node1 other=node2
# Who mirrors the domain's data: md in the guest, or its host with a volume of the type raid1.
mirror=raid1
is_raid() { [ "$mirror" = raid1 ]; }
# What fences a lost host: its watchdog, or a power switch. A pair without a witness needs the switch.
fencing=${FENCING:-watchdog}
[ "$votes" = 3 ] || fencing=switch
has_switch() { [ "$fencing" = switch ]; }

clues() {
    [ "$status" != 0 ] || return 0
    for host in node1 node2; do
        "$LAB" exec -n --timeout 20 "$host" sh -c 'hostname; tail -n 4 /var/log/xen/console/*; dmesg | grep -v "connect to" | tail -n 16
            dmsetup status | grep -E "multipath|raid"
            # A silent guest waits for its disk, sleeps, or spins.
            dmsetup info -c -o name,suspended | grep Suspended; grep -v "^ *0 *0$" /sys/block/*/inflight; xl vcpu-list
            for look in 1 2 3; do xl debug-keys d; done; xl dmesg | grep -E "Dumping CPU.* guest state|RIP:|RFLAGS:" | tail -n 36'
    done
    probes_guest
}

# A guest whose records have stopped may have lost its network, a timer, or an event of its disk. Each probe may wake it.
probes_guest() {
    [ -s "$tmp/client" ] || return 0
    probes() { "$LAB" exec -n --timeout 30 "$here" sh -c "$1"; }
    echo 'If these counts of writes and flushes grow, only the network is silent:'
    probes 'for look in 1 2; do cat /sys/devices/vbd-*/statistics/wr_req /sys/devices/vbd-*/statistics/f_req | xargs; sleep 2; done'
    echo "If more than these $(reports) records come after a ping, a timer was lost:"
    "$LAB" net ping -q -c 3 -W 2 192.168.100.101 | grep received
    reports
    echo 'A task in io_schedule, with nothing in flight on the host, has lost an event:'
    probes 'xl sysrq web 9; xl sysrq web w; sleep 3; tail -n 60 /var/log/xen/console/guest-web*.log'
}

# a_kept_domain: the domain web is enrolled and runs.
a_kept_domain() {
    start client "$LAB" net "$lab_bin/records" listen 192.168.100.254:9999
    a_kept_cluster 'xen-domctl receive' xen-keeper
    if is_raid; then a_raid_guest; else a_mirror; fi
    enroll xenU
    all_is_whole
}

# a_kept_cluster [DAEMON...]: init runs the daemons for disks and volumes, and these, so they come back by themselves.
a_kept_cluster() {
    give_programs node1 node2
    if has_switch; then a_power_switch; else give_watchdogs; fi
    (umask 077 && head -c 64 /dev/urandom >"$tmp/cluster.key")
    configuration >"$tmp/cluster.conf"
    [ "$votes" = 2 ] || witness_starts
    for host in node1 node2; do
        tar -C "$tmp" -c cluster.conf cluster.key | on "$host" 'tar -C /etc/cluster -x'
        on "$host" 'cat >/opt/daemon; chmod +x /opt/daemon' <<'END'
#!/bin/bash
export PATH=/run/first:/opt/fivenines:$PATH FENCE_PATH=/opt/fivenines
echo $$ >/run/$1.pid
# The kernel's log has times, and what the drivers say.
echo on >/proc/sys/kernel/printk_devkmsg
exec "$@" > >(exec cat >/dev/kmsg) 2>&1
END
        on "$host" 'cat >>/etc/inittab; modprobe aoe aoe_deadsecs=8 aoe_iflist=eth1; sync; kill -HUP 1' <<END
::sysinit:/usr/sbin/modprobe aoe aoe_deadsecs=8 aoe_iflist=eth1
::respawn:/opt/daemon $(target_of "$host" $((${host#node} - 1)))
::respawn:/opt/daemon cluster-join
$(printf '::respawn:/opt/daemon %s\n' vg-keeper "$@")
END
    done
    wait_for 60 all_joined
}

give_watchdogs() {
    for host in node1 node2; do
        give_seal $host
        on $host 'modprobe xen_wdt; echo ::sysinit:/usr/sbin/modprobe xen_wdt >>/etc/inittab'
    done
}

configuration() {
    token=${TOKEN:-3000}
    # Emulated hosts on a busy machine answer late. That must not look like a loss.
    echo "<cluster name='lab' config_version='1'><totem token='$token'/>"
    [ "$votes" = 3 ] || echo '<cman two_node="1" expected_votes="1"/>'
    # An emulated host needs seconds to seal itself. Four token times are the default timeout.
    has_switch || echo "<watchdog timeout='$((token > 7500 ? 4 * token / 1000 : 30))' quorum_grace='15'/>"
    # As cluster-setup sets it: five seconds more than the grace.
    has_switch || echo '<fence_daemon post_join_delay="20"/>'
    echo '<clusternodes>'
    for id in 1 2; do
        echo "<clusternode name='node$id' nodeid='$id'><altname name='192.168.100.$id'/>"
        ! has_switch || echo "<fence><method name='power'><device name='switch' plug='node$id' action='off'/><proof/></method></fence>"
        echo '</clusternode>'
    done
    [ "$votes" = 2 ] ||
        echo '<clusternode name="10.0.0.254" nodeid="3" witness="1"><altname name="192.168.100.254"/></clusternode>'
    echo '</clusternodes>'
    ! has_switch || echo '<fencedevices><fencedevice name="switch" agent="fence_lab" ip="192.168.100.254"/></fencedevices>'
    echo '</cluster>'
}

# The witness gets the hosts' names in a mount namespace of its own.
witness_starts() {
    # shellcheck disable=SC2016 # for that shell
    start witness.log "$LAB" net unshare -m sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' \
        "$top/tests/lab/image/host/etc/hosts" env FENCE_PATH="$lab_bin" "$lab_bin/cluster-join" --node 10.0.0.254 \
        --conf "$tmp/cluster.conf" --key "$tmp/cluster.key" --state "$tmp/witness" --socket "$tmp/witness.sock"
    witness=$pid
}

# domain_file [INITRD [DISKS [LINE]]]: with this initrd, more disks, and one more line.
domain_file() {
    disks="'phy:vg/m0,sda1,w', 'phy:vg/m1,sda2,w'" root=md0
    ! is_raid || disks="'phy:vg/root,sda1,w'" root=xvda1
    cat <<END
name = "web"
kernel = "/boot/vmlinuz-xenU"
ramdisk = "/boot/initrd.img-${1:-xenU}"
memory = $([ "${1-}" = debian ] && echo 256 || echo 128)
disk = [ $disks${2:+, $2} ]
vif = [ 'mac=aa:00:0a:00:00:0a, bridge=xenbr0' ]
root = "/dev/$root rw"
extra = "$guest_arguments net.ifnames=0 sysrq_always_enabled address=192.168.100.101 client=192.168.100.254:9999"
${3-}
END
}
# enroll [INITRD [DISKS [LINE]]]: the domain's next start is with this file.
enroll() { enroll_with '' "$@"; }
# enroll_with OPTIONS [INITRD [DISKS [LINE]]]
enroll_with() {
    enroll_options=$1
    shift
    domain_file "$@" | on "$here" 'cat >/root/web'
    await "$here" 20 "xen-domctl enroll /root/web --prefer $here $enroll_options"
}

# $stopping adds up the seconds from the guest's last record to the end of the command.
shuts_down() {
    on "$here" 'xen-domctl shutdown web'
    stopping=$((${stopping-0} + ($(now) - $(tail -n 1 "$tmp/client" | cut -d ' ' -f 2)) / 1000))
}

# The other failures want a domain that needs no particular host.
without_more_disks() {
    shuts_down
    enroll_with --yes
    mark
    on "$here" 'xen-domctl create web'
    comes_back "$here"
}

# begins_drill: web makes way, and fire-drill runs on $here against $other. $drilling is its process. These hosts have no ssh.
begins_drill() {
    tar -C "$top/scripts/sbin" -c lib fire-drill | on "$here" 'tar -C /opt/fivenines -x && sync && xen-domctl shutdown web'
    start drill.log on "$here" "RSH=false fire-drill --yes --memory 128 --extra '$guest_arguments' $other"
    drilling=$pid
}
drill_says() { grep -q "$1" "$tmp/drill.log" || ! running "$drilling"; }
ends_drill() {
    equal 'volumes of the drill' "$(on "$here" 'vg-tool lvs' | grep -c fire-drill)" 0
    mark
    on "$here" 'xen-domctl create web'
    comes_back "$here"
}

# The guest stands still for the comparison. Its last write may wait in a device that vg-keeper has suspended for a new table.
# There it does not count as in flight, so a flush is sent behind it.
legs_are_equal() {
    # shellcheck disable=SC2016 # for that shell
    on "$here" 'xl pause web && sync /dev/vg/root && device=$(stat -Lc %T /dev/vg/root) &&
        until grep -qx " *0 *0" /sys/block/dm-$((0x$device))/inflight; do :; done'
    have_equal_bytes root || fail 'both legs are current, and differ'
    on "$here" 'xl unpause web'
    goes_on
}

# --- The cluster

# ask PROGRAM ARGUMENT...: runs it beside the witness, or else on a host that is on.
ask() {
    if [ "$votes" = 3 ]; then
        PATH=$lab_bin:$PATH CLUSTER_SOCKET=$tmp/witness.sock "$@"
    else
        on node1 "$*" || on node2 "$*"
    fi </dev/null
}
all_joined() { lets_in && ask cluster-stat --json | jq -e '.quorate and all(.members[]; .state == "member")' | grep -q true; }
# stands PATTERN: xen-domctl explain says that of the domain.
stands() { ask xen-domctl explain web | grep "$1" >/dev/null; }
# check_says TEXT: waits for a finding with that text.
check_says() { wait_for 60 has_finding "$1"; }
has_finding() { { ask cluster-stat --check --json || :; } | jq -r '.findings[].what' | grep -F -- "$1"; }
# half HOST: the volume or the leg on its disk.
half() { echo "vg/$(is_raid && echo root_rimage_ || echo m)$((${1#node} - 1))"; }
# copies_of DOMAIN [OPTION]: what xen-domctl copies prints. That reads through the cluster's log, which costs each host two
# flushes at real-time priority. So a wait asks again only when the keys have changed.
copies_of() {
    keys_now=$(echo "$*" && ask cluster-stat keys xen/copies/ && ask cluster-stat keys xen/mirrors/) || return
    if [ "${looks:-0}" = 0 ] || [ "$keys_now" != "$(cat "$tmp/copies.keys" 2>/dev/null)" ]; then
        rm -f "$tmp/copies.keys"
        ask xen-domctl copies "$@" >"$tmp/copies.answer" || return
        printf '%s\n' "$keys_now" >"$tmp/copies.keys"
    fi
    cat "$tmp/copies.answer"
}
# are_current VOLUME...: these copies, and no others.
are_current() { [ "$(copies_of web --json | jq -r 'select(.current) | .volume' | xargs)" = "$*" ]; }
# only_current HOST: waits until only the half there is current.
only_current() { wait_for 30 are_current "$(half "$1")"; }
# waits_at_gate HOST VOLUME: a leg has a second gate, for its metadata.
waits_at_gate() { await "$1" 30 "dmsetup status | sed s/_rmeta_/_rimage_/ | grep -q '^vg-${2#vg/}: .* F '"; }
# a_spare_disk HOST: its vdb joins the group.
a_spare_disk() {
    also_exports "$1" 1 0 /dev/vdb
    await "node$((3 - ${1#node}))" 30 'aoe-discover && aoe-stat e1.0'
    on "$1" 'vg-tool vgextend vg /dev/vdb'
}
boots() { "$LAB" start --no-wait "$1"; }
# The cluster keeps a host out that it has fenced twice in ten minutes, until a person lets it in.
lets_in() {
    for held in $(ask cluster-stat --json | jq -r '.members[] | select(.state == "held") | .name'); do
        ask cluster-fence unfence "$held"
    done
}
# The domain's host is off when the other one has the domain's lock, which is the first step of a start.
is_off_before_the_start() {
    wait_for 30 stands "up: on $other"
    "$LAB" status | grep "^$here	off" >/dev/null || fail 'the domain runs twice'
}
has_seal() { on "$1" 'dmesg | grep "this host is" | tail -n 1 | grep "is sealed"'; }
# has_filters HOST: those that close by themselves.
has_filters() { on "$1" '[ -s /run/cluster/cluster-join.filters ]'; }
# has_short_bound HOST: the other nodes count on them.
has_short_bound() { ask cluster-stat fences --json | jq --arg host "$1" '.nodes[] | select(.node == $host).short_bound' | grep '^[0-9]'; }
# drops_frames HOST: the filters of both its NICs are closed. A broadcast reaches them even without a link.
drops_frames() {
    # shellcheck disable=SC2016 # for the host's shell
    on "$1" 'dropped() { tc -s qdisc show dev "$card" ingress | grep -o "dropped [0-9]*"; }
        for card in eth0 eth1; do
            before=$(dropped) || exit 1
            ping -b -c 1 -W 0.1 -I "$card" 255.255.255.255 >/dev/null 2>&1 || :
            [ "$(dropped)" != "$before" ] || exit 1
        done'
}
# cables cut|join HOST
cables() { "$LAB" "$1" "$2" eth1 && "$LAB" "$1" "$2" eth0; }

# Waits until all hosts are members, both halves are current and the guest writes. Finds out where it runs.
all_is_whole() {
    wait_for 60 all_joined
    wait_for 60 are_current "$(half node1)" "$(half node2)"
    goes_on
    if stands 'up: on node1'; then here=node1 other=node2; else here=node2 other=node1; fi
    stands "up: on $here" || fail "$(ask xen-domctl explain web)"
}

# --- The guest, as its client sees it. $tmp/client has a line for each record: number, time, and the sender's port,
# which is another one in each boot.

now() { date +%s%3N; }
reports() { wc -l <"$tmp/client"; }
has_reports() { [ "$(reports)" -ge "$1" ]; }
acknowledged() { tail -n 1 "$tmp/client" | cut -d ' ' -f 1; }
boot() { tail -n 1 "$tmp/client" | cut -d ' ' -f 3; }
# mark: the next words are about the time from now on.
mark() { marked=$(now) marked_line=$(reports) marked_boot=$(boot); }
# measured WHAT MILLISECONDS: scripts/bench reads these lines.
measured() { echo "    $1: $2 ms"; }
# The power switch logs each order when it is done.
measured_fencing() { measured fencing $(($(date -r "$tmp/power.log" +%s%3N) - marked)); }
# loses_power_and_is_fenced HOST: without a switch, the cluster must have waited for the host's watchdog.
loses_power_and_is_fenced() {
    logged=$(fencings_of "$1" | wc -l)
    mark
    "$LAB" kill "$1"
    wait_for 60 has_new_fencing "$1"
    if has_switch; then
        measured_fencing
    else
        measured fencing $(($(now) - marked))
        # The short bound is 20 s from its last heartbeat.
        [ $(($(now) - marked)) -ge 16000 ] || fail 'it counts as fenced before its filters could close'
        fencings_of "$1" | tail -n 1 | grep watchdog || fail "not fenced by its watchdog: $(fencings_of "$1")"
    fi
}
fencings_of() { if has_switch; then grep "$1" "$tmp/power.log"; else grep "node $1 is fenced" "$tmp/witness.log"; fi; }
has_new_fencing() { [ "$(fencings_of "$1" | wc -l)" -gt "$logged" ]; }
is_new_boot() { [ "$(boot)" != "$marked_boot" ]; }

# first_record: when the first record of the new boot came.
first_record() { awk -v from="$marked_line" -v boot="$marked_boot" 'NR > from && $3 != boot { print $2; exit }' "$tmp/client"; }

# goes_on: more records come. A guest goes on after the last record on its disk. So a number that comes twice means that a
# record was lost, or that the domain has run twice. Only the line $given_up may show that.
goes_on() {
    wait_for 60 has_reports $(($(reports) + 5))
    awk -v given_up="${given_up-0}" '$1 <= last && NR != given_up { print $1 " follows " last; bad = 1 }
        { last = $1 } END { exit bad }' "$tmp/client" || fail 'an acknowledged record is lost'
}
# runs_on [MILLISECONDS]: the guest has not booted again, and has not stood still for longer than that.
# shellcheck disable=SC2120 # the limit is optional
runs_on() {
    goes_on
    ! is_new_boot || fail 'the domain was started again'
    pause=$(awk -v from="$marked_line" 'NR > from && $2 - at > most { most = $2 - at } { at = $2 } END { print most }' "$tmp/client")
    measured 'longest time between two records' "$pause"
    [ "$pause" -le "${1:-$pause}" ] || fail "the guest stood still for $pause ms"
}
# comes_back [HOST]: the guest boots again, there.
comes_back() {
    wait_for 60 is_new_boot
    measured 'first new record' $(($(first_record) - marked))
    goes_on
    stands "up: on ${1-}" || fail "$(ask xen-domctl explain web)"
}
# opens_account, account_agrees: in between, the cluster has counted as much downtime as the client has had silence, within a
# fifth or four seconds, which are two periods of a probe. Without a probe, the guest's own boot may be missing. A planned
# stop counts from when the keeper misses the domain, so after `shuts_down' that time may be missing instead.
opens_account() {
    wait_for 60 is_up_by_account
    account_since=$(date +%s) account_line=$(reports) account_boot=$(boot) stopping=0
}
is_up_by_account() { ask cluster-stat keys --json xen/outages/web | jq '.value | fromjson | .open' | grep -x null; }
account_agrees() {
    wait_for 60 is_up_by_account
    unseen=$stopping
    if [ "$unseen" = 0 ] && [ "$(boot)" != "$account_boot" ] && ! ask cluster-stat keys xen/domain/web | grep -q probe; then
        unseen=$(($(grep -m 1 " $(boot)\$" "$tmp/client" | cut -d ' ' -f 2) / 1000 + $(in_guest cat /proc/uptime | cut -d . -f 1) - $(date +%s)))
    fi
    ask cluster-stat availability --json --since "$(($(date +%s) - account_since + 1))s" | jq -c 'select(.domain == "web").away' >"$tmp/away"
    # A pause of a second or two may be the emulator's, or the disk's.
    awk -v from="$account_line" -v ours="$(jq 'add + 0' "$tmp/away")" -v causes="$(cat "$tmp/away")" -v unseen="$unseen" '
        NR > from { gap = ($2 - at) / 1000; if (gap > 3) silence += gap; else if (gap > 1) doubt += gap }
        { at = $2 }
        END {
            printf "    silence %.0f s, account %d s: %s\n", silence, ours, causes
            slack = silence > 20 ? silence / 5 : 4
            exit ours < silence - unseen - slack || ours > silence + doubt + slack
        }' "$tmp/client" || fail "the account differs from the client's silence"
}
# stays_off: the keepers have refused to start the domain from an old copy.
stays_off() {
    wait_for 30 stands 'newest copy'
    ! is_new_boot || fail 'the domain runs with an old copy'
}
# in_guest COMMAND
in_guest() {
    # shellcheck disable=SC2016 # for that shell
    "$LAB" net timeout 60 bash -c 'exec 3<>/dev/tcp/192.168.100.101/23 && echo "$0; exit" >&3 && cat <&3' "$*"
}
