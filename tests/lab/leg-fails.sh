#!/bin/sh
# A leg may fail at any step of a command. vg-tool is stopped before each call that reaches a leg, a leg fails, and vg-tool goes
# on. Within 30 s the volume takes writes, with nothing typed but the same command. No Xen.
#
# The faults take turns. TURN, from 0 to 7, shifts them against the calls, and FAULT names one for all calls.
# In steps: each has its own volumes.
# shellcheck disable=SC2016,SC2317 # commands for the hosts, and functions that are called by their names
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
activation
deactivation
giving
taking
snapshot
growth
refresh
killed
worn_bitmap
held_up
END
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
turn=${TURN:-0}

setup() {
    flawed_hosts --medium-errors node2
    give_volume_tests node1
}

# The volume is on node1, whose disk has errors that wait at a gate. Those of node2 pass it.
own_disk() { touch "$(flaws node1)/frozen"; }
end_own_disk() { rm "$(flaws node1)/frozen"; }
other_disk() { touch "$(flaws node2)/frozen"; }
end_other_disk() { rm "$(flaws node2)/frozen"; }
cut_link() { "$LAB" cut node2 eth1; }
end_cut_link() { "$LAB" join node2 eth1 && all_hosts_run; }
power_cut() { "$LAB" kill node2; }
end_power_cut() { all_hosts_run; }
next_fault() {
    set -- own_disk cut_link other_disk own_disk cut_link power_cut own_disk cut_link
    shift $((turn % 8))
    fault=${FAULT:-$1} turn=$((turn + 1))
}

# a_fresh_volume PREPARATION: its first leg is the other host's, so that a refresh has the reads of this host to move.
a_fresh_volume() {
    on node1 "set -e; vg-tool lvcreate -qq -y -m 1 -n data -L 4M vg /dev/etherd/e0.2 /dev/vdc
        until dmsetup status vg-data-real | grep -q 'AA .* idle'; do sleep 0.1; done
        echo before | dd of=/dev/vg/data bs=4k seek=1 conv=sync,fsync oflag=direct status=none; $1"
}
# stops_before CALL COMMAND: $command is its process on this machine, and /run/command.pid that on node1.
stops_before() {
    start command.log on node1 "echo \$\$ >/run/command.pid; STOP_AT=$1 LD_PRELOAD=/run/volumes/calls.so exec vg-tool $2"
    command=$pid
    await node1 30 'grep "^State:.T" /proc/$(cat /run/command.pid)/status'
}
# takes_writes HOST: since $struck, no more than 30 s have passed until then.
takes_writes() {
    on "$1" 'echo after | timeout 60 dd of=/dev/vg/data bs=4k seek=2 conv=sync,fsync oflag=direct status=none'
    took=$(($(date +%s) - struck))
    echo "takes writes after $took s"
    [ "$took" -le 30 ] || fail "$(cat "$tmp/command.log")"
}
# heals HOST: both legs get both writes, and no host keeps a device or a lock.
heals() {
    "end_$fault"
    has_legs data node1 node2
    (legs_in_sync_are_equal vg/data) >"$tmp/out" || fail "$(cat "$tmp/out")"
    equal 'the writes' "$(bytes_on node1 data | head -c 12288 | tail -c 8192 | tr -d '\0' | xargs)" 'before after'
    await "$1" 30 'vg-tool lvremove -qq -y vg/data'
    equal 'what is left' "$(on node1 'dmsetup ls | grep ^vg-; cluster-stat locks | grep vg/; pidof vg-tool; :')" ''
    wait_for 60 is_well_by_advice
}

# meets PREPARATION COMMAND [HOST]: a trial for each call of the command. That host activates the volume afterwards.
meets() {
    a_fresh_volume "$1"
    calls=$(on node1 "LD_PRELOAD=/run/volumes/calls.so vg-tool $2 >&2 && cat /run/reaching && vg-tool lvremove -qq -y vg/data")
    echo "$calls" | grep -qv write || fail "$2 has changed no device"
    for call in $(echo "$calls" | awk '{ print NR ":" $1 }'); do
        next_fault
        printf '    %s before call %s: ' "$fault" "$call"
        a_fresh_volume "$1"
        stops_before "${call%:*}" "$2"
        "$fault"
        struck=$(date +%s)
        on node1 'kill -CONT $(cat /run/command.pid)'
        wait_for 15 eval '! running "$command"'
        # A command may fail after its change is done. Then the second one says so.
        wait "$command" || { printf 'typed again, ' && on node1 "vg-tool $2" >>"$tmp/command.log" 2>&1; } ||
            grep -qE 'already exists|matches existing size' "$tmp/command.log" || fail "$(cat "$tmp/command.log")"
        [ -z "${3-}" ] || on "$3" 'vg-tool lvchange -aey vg/data' >>"$tmp/command.log" 2>&1 || fail "$(cat "$tmp/command.log")"
        takes_writes "${3:-node1}"
        [ -z "${3-}" ] || on node1 'vg-tool lvchange -an vg/data' 2>/dev/null
        heals "${3:-node1}"
    done
}

activation() { meets 'vg-tool lvchange -an vg/data' 'lvchange -aey vg/data'; }
deactivation() { meets : 'lvchange -an vg/data' node3; }
giving() { meets : 'lvchange --park vg/data' node3; }
taking() { meets 'vg-tool lvchange --park vg/data' 'lvchange -aey vg/data'; }
snapshot() { meets : 'lvcreate -s -L 4M -n frozen vg/data /dev/etherd/e0.3'; }
growth() { meets : 'lvextend -L 8M vg/data'; }
refresh() { meets : 'lvchange --refresh vg/data'; }

# The command is killed while its call waits for a disk, first in an activation and then in a deactivation.
killed() {
    fault=cut_link
    for trial in 'load -aey vg-tool lvchange -an vg/data' 'remove -an :'; do
        # shellcheck disable=SC2086 # a list of words
        set -- $trial
        kind=$1 words="lvchange $2 vg/data"
        shift 2
        a_fresh_volume "$*"
        call=$(on node1 "LD_PRELOAD=/run/volumes/calls.so vg-tool $words && grep -n -m 1 $kind /run/reaching && vg-tool lvremove -qq -y vg/data")
        a_fresh_volume "$*"
        stops_before "${call%:*}" "$words"
        cut_link
        struck=$(date +%s)
        on node1 'pid=$(cat /run/command.pid); kill -CONT $pid; until grep -q "^State:.D" /proc/$pid/task/*/status; do :; done; kill -KILL $pid'
        on node3 'clvm-lock -w 20 V_vg -- true' || fail 'the killed command keeps the lock of the group'
        on node1 'test -e /proc/$(cat /run/command.pid)' || fail 'the call has not hung'
        on node1 "vg-tool $words; vg-tool lvchange -aey vg/data" >"$tmp/command.log" 2>&1 || fail "$(cat "$tmp/command.log")"
        printf '    killed in %s: ' "$kind"
        takes_writes node1
        heals node1
    done
}

# The leg takes vg-tool's trial, but not the kernel's write of the bitmap.
end_worn_sector() { rm "$(flaws node1)"/worn-*; }
worn_bitmap() {
    fault=worn_sector
    a_fresh_volume 'vg-tool lvchange -an vg/data'
    spoil node1 data_rmeta_1 4096
    mv "$(flaws node1)"/bad-* "$(flaws node1)/worn-$(cat "$tmp/byte")"
    struck=$(date +%s)
    on node1 'vg-tool lvchange -aey vg/data' >"$tmp/command.log" 2>&1 || fail "$(cat "$tmp/command.log")"
    printf '    the volume '
    takes_writes node1
    has_legs data old:node1 node2
    heals node1
}

# A command stands still while the volume is suspended, as it does beside a slow disk.
end_no_fault() { :; }
held_up() {
    fault=no_fault
    a_fresh_volume :
    call=$(on node1 'LD_PRELOAD=/run/volumes/calls.so vg-tool lvchange --refresh vg/data && grep -n -m 1 load /run/reaching && vg-tool lvremove -qq -y vg/data')
    a_fresh_volume :
    stops_before "${call%:*}" 'lvchange --refresh vg/data'
    finds 'critical waits vg/data: .* for a vg-tool'
    struck=$(date +%s)
    on node1 'kill -CONT $(cat /run/command.pid)'
    wait "$command"
    printf '    the volume '
    takes_writes node1
    heals node1
}

run_steps
