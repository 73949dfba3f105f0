#!/bin/sh
# One operation meets one or two faults, on three hosts with watchdogs and real kernels, and without Xen. The guest db has a
# busy raid1 volume and an idle one. A seed chooses the operation, the fault, its host and its moment: 110 seeds in a row have
# every pair. Unless 3 divides the seed, a second fault hits another leg's host, during the first or before that has healed.
#
# Each seed is a step, so tests/run goes on after one that fails. Each release gets 110 new seeds.
# tests/lab/storm.sh SEED[:OPERATION:FAULT[:SECOND]]... takes any others.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
. "$top/tests/lib/storm.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
$(echo setup && seq 9001 9110 && printf '%s\n' "$@" | grep '^[0-9]')
END

# A command that waits for the end of a fault would keep the test from ending it.
command_seconds=600
fencing=${FENCING:-watchdog}
setup() {
    flawed_hosts --medium-errors node2
    for host in $hosts; do
        on node1 "vg-tool lvcreate -qq -an -Zn -n other_$host -L 4M vg $(disk "$host")"
    done
}

# up_host: one that is on, and if possible without a fault.
up_host() {
    are_up=$("$LAB" status | awk '$2 == "on" { print $1 }')
    { echo "$are_up" | grep -vx "$(victims)" || :; echo "$are_up"; } | sed -n 1p
}
victims() { cut -d ' ' -f 2 "$tmp/faults"; }
# holder: the host that has db, if that is on.
holder() { on "$(up_host)" 'cluster-stat locks' | awk '$1 == "D_db" { print $3 }' | grep -x "$("$LAB" status | awk '$2 == "on" { print $1 }')"; }
has_sound_copy() { homes "$(up_host)" "${1:-db}" | tr ' ' '\n' | grep -v -x -e "$(victims)" -e 'old:.*' | grep -q .; }
lacks_copy() { [ -n "$(homes "$(up_host)" db)" ] && ! has_sound_copy; }
# find_legs VOLUME: sets $legs to its hosts.
find_legs() {
    legs=$(homes node1 "$1")
    [ "$(echo "$legs" | wc -w)" -ge 2 ] || fail "$1 has the legs: $legs"
}
# shellcheck disable=SC2086 # a list of hosts
keeps_pattern() { find_legs "$1" && has_pattern "$1" '' $legs; }
# is_able: a majority is left, and no other fault meets a daemon that would have to answer it.
is_able() {
    ! grep -q blackout "$tmp/faults" && [ "$(grep -cE 'link|full_var|power_cut|reinstall' "$tmp/faults")" -le 1 ] &&
        { ! grep -q stopped_daemon "$tmp/faults" || [ "$(wc -l <"$tmp/faults")" = 1 ]; }
}
must_write() { is_able && has_sound_copy db && has_sound_copy idle; }

# keeps_writing: db has all that it was told, and writes more. A writer is started where none runs.
keeps_writing() {
    at=$(holder) || return
    if ! running "$writer"; then
        if grep -qE 'Input/output|Read-only|No data' "$tmp/writer.log"; then
            [ -e "$tmp/had-no-copy" ] || lacks_copy || echo "an error beside a sound copy: $(cat "$tmp/writer.log")" >"$tmp/wrong"
            touch "$tmp/had-no-copy"
            [ ! -s "$tmp/faults" ] && on "$at" 'xen-domctl destroy --again db' && : >"$tmp/writer.log"
            return 1
        fi
        on "$at" 'grep -q " /run/guests/db " /proc/mounts' || return
        "$LAB" exec -n --timeout 60 "$at" records check --upto "$(acknowledged db)" /run/guests/db/records >"$tmp/writer.log" 2>&1 ||
            { [ $? != 1 ] || echo "acknowledged records are lost: $(cat "$tmp/writer.log")" >"$tmp/wrong"; return 1; }
        "$LAB" exec -n "$at" sh -c 'echo $$ >/run/db.pid; exec records write --interval-ms 200 /run/guests/db/records' \
            >>"$tmp/db.log" 2>"$tmp/writer.log" &
        writer=$! started="$started $!"
    fi
    has_written db "$wanted"
}
# writes_or COMMAND...: within 120 s db writes, or the command succeeds. After 75 s without a write the check must not say OK.
writes_or() {
    wanted=$(($(acknowledged db) + 3)) silent=$(date +%s)
    until keeps_writing 2>/dev/null; do
        [ ! -e "$tmp/wrong" ] || fail "$(cat "$tmp/wrong")"
        ! "$@" || return 0
        [ $(($(date +%s) - silent)) -lt 120 ] || fail "db has not written for 120 s: $(is_well)"
        [ $(($(date +%s) - silent)) -lt 75 ] || ! is_well >/dev/null || wait_for 3 keeps_writing
        sleep 1
    done
}
is_excused() { ! must_write && ! is_well >/dev/null && echo 'db had to wait' >>"$tmp/typed"; }
# types_advice: as an admin who keeps watching.
types_advice() { follow_advice >>"$tmp/typed" && false; }

# The file system has the first half of db. The second half keeps the pattern, and gets the bad sector.
prepare() {
    for file in db.log writer.log typed faults; do : >"$tmp/$file"; done
    rm -f "$tmp/grown" "$tmp/had-no-copy"
    a_volume db "$source" "$partner"
    a_volume idle "$source" "$partner"
    on node1 'mkfs.ext4 -q -F -E nodiscard /dev/vg/db 6M'
    a_guest db db idle
    on node1 'touch /run/guests/db/records; sync -f /run/guests/db; xen-domctl enroll db >/dev/null'
    writer=none
    writes_or false
    wait_for 30 is_well
    resyncs_take 1000
}

holds_during_the_faults() {
    [ -n "$(up_host)" ] || return 0
    ! lacks_copy || touch "$tmp/had-no-copy"
    writes_or is_excused
    ! lacks_copy || touch "$tmp/had-no-copy"
    healthy=$(up_host)
    if is_able && ! victims | grep -qx "$healthy"; then
        await "$healthy" 30 "vg-tool lvchange -aey vg/other_$healthy && vg-tool lvchange -an vg/other_$healthy"
        follow_advice >>"$tmp/typed"
    fi
}

# A disk that has failed does not come back before db has two copies elsewhere.
is_rebuilt() {
    [ "$(homes "$(up_host)" db | tr ' ' '\n' | grep -cvx -e "$(victims)" -e 'old:.*')" -ge 2 ] ||
        { on "$(holder)" 'xen-domctl heal db --rebuild' >>"$tmp/typed" 2>&1; types_advice; }
}
ends_faults() {
    for line in $(grep -v -e dead_disk -e frozen_disk "$tmp/faults" | tr ' ' :); do ends "${line%:*}" "${line#*:}"; done
    if [ "$(wc -l <"$tmp/faults")" = 1 ] && ! "$LAB" status | grep -q off && must_write && ! ls "$LAB_DIR"/*/*/bad-* >/dev/null 2>&1; then
        wait_for 45 is_rebuilt
    fi
    for line in $(tr ' ' : <"$tmp/faults" | sort -u); do ends "${line%:*}" "${line#*:}"; done
}

holds_afterwards() {
    all_hosts_run
    resyncs_take 200000
    writes_or types_advice
    wait_for 75 eval '! running "$operator" || types_advice'
    "after_$operation"
    between_looks=3 wait_for 90 is_well_by_advice
    writes_or false
    for host in $hosts; do
        await "$host" 30 '! pidof vg-tool xen-domctl'
    done
    at=$(holder)
    on "$at" 'kill $(cat /run/db.pid)'
    begins_orderly
    await "$at" 30 "records check --upto $(acknowledged db) /run/guests/db/records && xen-domctl shutdown db"
    on "$at" 'vg-tool lvchange -aey vg/db vg/idle && vg-tool lvchange -an vg/db vg/idle'
    was_orderly
    keeps_pattern idle
    find_legs db
    # Only one disk ever had the bad sector, so nothing may be zeros.
    for host in $legs; do
        on "$host" 'sync /dev/vdc'
        bytes_on "$host" db >"$tmp/bytes"
        cmp -i 6M -n 6M "$tmp/bytes" "$tmp/pattern"
        [ ! -e "$tmp/grown" ] || cmp -i 12M:0 -n 4M "$tmp/bytes" "$tmp/pattern"
    done
}

storms() {
    # shellcheck disable=SC2046 # a list of words
    choose $(echo "$1" | tr : ' ')
    echo "seed $1: $operation meets $fault on $victim ($role), after $moment s; legs on $source and $partner"
    [ -z "$second" ] || echo "    and $second on $second_victim, $(nth "$overlaps" afterwards meanwhile)"
    prepare
    "before_$operation"
    start operation.log "$operation"
    operator=$pid
    sleep "$moment"
    running "$operator" || wait "$operator" || fail "$operation has failed without a fault: $(cat "$tmp/operation.log")"
    strikes "$fault" "$victim"
    holds_during_the_faults
    if [ -n "$second" ]; then
        if [ "$overlaps" = 0 ]; then
            ends "$fault" "$victim"
            # A host cannot export a disk that is dead.
            ! grep -q dead_disk "$tmp/faults" || ends dead_disk "$partner"
            all_hosts_run
        fi
        strikes "$second" "$second_victim"
        holds_during_the_faults
    fi
    ends_faults
    holds_afterwards
    sed 's/^/    /' "$tmp/operation.log" "$tmp/typed" | grep -v WARNING | uniq | tail -n 12
    rm -f "$LAB_DIR"/node*/vdc.flaws/*
    on node1 'xen-domctl unenroll db >/dev/null'
    is_removed db idle
}
run_steps storms
