#!/bin/sh
# One operation meets one fault, on three hosts with real kernels and without Xen. The guest db has a busy raid1 volume and an
# idle one. A seed chooses the operation, the fault, its host and its moment: 72 seeds in a row have every pair.
#
# Each run takes the next six seeds on this machine. tests/lab/storm.sh SEED... takes those, and prints a line for each.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
. "$top/tests/lib/storm.sh"

if [ $# = 0 ]; then
    counter=${FIVENINES_CACHE:-$HOME/.cache/fivenines}/storm-seed
    next=$(cat "$counter" 2>/dev/null || git -C "$top" rev-list --count HEAD)
    # shellcheck disable=SC2046 # a list of numbers
    set -- $(seq "$next" $((next + 5)))
fi
flawed_hosts
resyncs_take 1000
for host in $hosts; do
    on node1 "vg-tool lvcreate -qq -an -Zn -n other_$host -L 4M vg $(disk "$host")"
done

# holder: the host that has db, if that is on.
holder() { on "$(up_host)" 'cluster-stat locks' | awk '$1 == "D_db" { print $3 }' | grep -x "$("$LAB" status | awk '$2 == "on" { print $1 }')"; }
# keeps_writing: db has all that it was told, and writes more. A writer is started where none runs.
keeps_writing() {
    at=$(holder) || return
    if ! running "$writer"; then
        on "$at" 'mountpoint -q /run/guests/db' || return
        "$LAB" exec -n --timeout 60 "$at" records check --upto "$(acknowledged db)" /run/guests/db/records >"$tmp/check" 2>&1 ||
            { [ $? != 1 ] || cp "$tmp/check" "$tmp/lost"; return 1; }
        "$LAB" exec -n "$at" sh -c 'echo $$ >/run/db.pid; exec records write --interval-ms 200 /run/guests/db/records' >>"$tmp/db.log" 2>&1 &
        writer=$! started="$started $!"
    fi
    has_written db "$wanted"
}
writes_within() {
    wanted=$(($(acknowledged db) + 3)) deadline=$(($(date +%s) + $1))
    until keeps_writing 2>/dev/null; do
        [ ! -e "$tmp/lost" ] || fail "acknowledged records are lost: $(cat "$tmp/lost")"
        [ "$(date +%s)" -lt "$deadline" ] || return 1
        sleep 1
    done
}
has_copy_beside() { homes "$(up_host)" db | tr ' ' '\n' | grep -v -x -e "$1" -e 'old:.*' | grep -q .; }
is_unwell() { ! is_well; }
follows_advice() { is_well >/dev/null || { follow_advice >>"$tmp/typed" && false; }; }

# The file system has the first half of db. The second half keeps the pattern, and gets the bad sector.
prepare() {
    a_volume db "$source" "$partner" && a_volume idle "$source" "$partner"
    on node1 'mkfs.ext4 -q -F -E nodiscard /dev/vg/db 6M'
    a_guest db db idle
    on node1 'touch /run/guests/db/records; sync -f /run/guests/db; xen-domctl enroll db >/dev/null'
    : >"$tmp/db.log" && : >"$tmp/typed"
    writer=none
    writes_within 60 || fail 'db does not begin to write'
    wait_for 30 is_well
}

holds_during_the_fault() {
    # Only a host's power or its disk can take a copy away for good. Its link does that for the guests of other hosts.
    if ! writes_within 120; then
        ! has_copy_beside "$victim" || fail 'db has a readable copy in sync, and has not written for 120 s'
        is_unwell >/dev/null || fail 'db does not write, and the check says OK'
        echo 'db waited for its only copy' >>"$tmp/typed"
    fi
    for host in $hosts; do
        [ "$host" = "$victim" ] || [ -e "$(flaws "$host")/dead" ] || healthy=$host
    done
    await "$healthy" 30 "vg-tool lvchange -aey vg/other_$healthy && vg-tool lvchange -an vg/other_$healthy"
}

holds_afterwards() {
    wait_for 75 eval '! running "$operator"'
    all_hosts_run
    resyncs_take 200000
    writes_within 120 || fail 'db does not write after the fault'
    between_looks=5 wait_for 90 follows_advice
    for host in $hosts; do
        await "$host" 30 '! pidof vg-tool xen-domctl'
    done
    at=$(holder)
    on "$at" 'kill $(cat /run/db.pid)'
    await "$at" 30 "records check --upto $(acknowledged db) /run/guests/db/records && xen-domctl shutdown db"
    given_up=$(for host in $hosts; do on "$host" 'cat /var/log/vg-tool-zeroed.log 2>/dev/null; rm -f /var/log/vg-tool-zeroed.log'; done |
        sed -n 's/.* at byte \([0-9]*\) .*/\1/p' | xargs)
    [ -z "$given_up" ] || equal 'what was given up' "$fault $given_up" "bad_sector $spoiled"
    # shellcheck disable=SC2046 # a list of hosts
    has_pattern idle '' $(homes node1 idle)
    rm -f "$tmp/leg"
    for host in $(homes node1 db); do
        on "$host" 'sync /dev/vdc'
        bytes_on "$host" db | head -c 12M >"$tmp/bytes"
        equal "the sectors of db on $host that differ" "$({ head -c 6M "$tmp/pattern" && tail -c 6M "$tmp/bytes"; } | other_sectors)" "$given_up"
        [ ! -e "$tmp/leg" ] || cmp "$tmp/bytes" "$tmp/leg"
        mv "$tmp/bytes" "$tmp/leg"
    done
}

for seed; do
    choose "$seed"
    began=$(date +%s)
    echo "seed $seed: $operation meets $fault on $victim ($role), after $moment s; legs on $source and $partner"
    prepare
    "before_$operation"
    start operation.log "$operation"
    # shellcheck disable=SC2034 # what wait_for evaluates reads it
    operator=$pid
    sleep "$moment"
    "$fault"
    holds_during_the_fault
    "end_$fault"
    "after_$operation"
    holds_afterwards
    sed 's/^/    /' "$tmp/operation.log" "$tmp/typed" | grep -v WARNING | uniq | tail -n 12
    rm -f "$LAB_DIR"/node*/vdc.flaws/*
    on node1 'xen-domctl unenroll db >/dev/null'
    is_removed db idle
    resyncs_take 1000
    echo "    held, after $(($(date +%s) - began)) s"
    [ -z "${counter-}" ] || echo $((seed + 1)) >"$counter"
done
