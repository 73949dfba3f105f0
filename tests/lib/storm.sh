# Sourced after flaws.sh by lab/storm: its operations and its faults.
#
# db has its legs on $source and $partner, and runs on node1. $spare has no leg. An operation runs in the background and
# may fail; before_ and after_ prepare it and clean up. A fault hits the host $1, and lasts until its end_.
# shellcheck shell=sh disable=SC2154,SC2016,SC2034 # the other libraries' variables; commands for the hosts
operations='none resync rebuild pvmove lvconvert scrub backup grow hand_over park'
faults='bad_sector slow_disk dead_disk lossy_link one_way_link stopped_daemon full_var power_cut frozen_disk reinstall blackout'
spoiled=$((9 << 20 | 1024))

# nth NUMBER WORD...: counts round and round.
nth() { eval "echo \"\${$(($1 % ($# - 1) + 2))}\""; }
# without WORD LIST
without() { echo "$2" | tr ' ' '\n' | grep -vx "$1"; }

# choose SEED [OPERATION FAULT [SECOND]]
# shellcheck disable=SC2046,SC2086 # lists of words
choose() {
    random=$(echo "storm $1" | cksum | cut -d ' ' -f 1)
    operation=${2:-$(nth "$1" $operations)} fault=${3:-$(nth "$1" $faults)} moment=$((random / 6 % 5))
    role=$(nth $(($1 / 8 + $1)) source target bystander)
    if [ $((random % 2)) = 0 ]; then source=node1 partner=node2 spare=node3; else source=node2 partner=node3 spare=node1; fi
    case $operation in rebuild | pvmove | lvconvert) target=$spare bystander=$partner ;; *) target=$partner bystander=$spare ;; esac
    eval "victim=\$$role"
    second=${4-} overlaps=$((random / 90 % 2))
    [ $# != 1 ] || [ $(($1 % 3)) = 0 ] || second=$(nth $((random / 180)) $(without "$fault" "$faults"))
    second_victim=$(nth $((random / 1800)) $(without "$victim" "$source $partner"))
    [ "$fault" != blackout ] || overlaps=0
}

for name in $operations; do eval "before_$name() { :; }; after_$name() { :; }"; done
none() { :; }
resync() { vg lvchange -y --rebuild "$(disk "$partner")" vg/db; }
before_rebuild() { strikes dead_disk "$partner" && has_legs db "$source" "old:$partner" && has_legs idle "$source" "old:$partner"; }
rebuild() { on node1 'xen-domctl heal db --rebuild'; }
pvmove() { vg pvmove -n db "$(disk "$partner")" "$(disk "$spare")"; }
lvconvert() { vg lvconvert -y -m 2 vg/db "$(disk "$spare")"; }
scrub() { on node1 'xen-domctl scrub db'; }
backup() { on node1 'domu-backup db -' >"$tmp/backup.new" && mv "$tmp/backup.new" "$tmp/backup"; }
# The snapshots of an interrupted backup go with the next one. A backup that has succeeded must be whole.
after_backup() {
    wait_for 60 backs_up
    [ -e "$tmp/backup" ] || mv "$tmp/backup.new" "$tmp/backup"
    on node1 'domu-restore --check -' <"$tmp/backup" >/dev/null
    rm "$tmp/backup"
}
backs_up() { on "$(holder)" 'domu-backup db -' >"$tmp/backup.new" || { follow_advice >>"$tmp/typed" && false; }; }
grow() {
    on node1 'xen-domctl grow db xvda +4M && zcat /var/pattern.gz |
        dd of=/dev/vg/db bs=1M seek=12 count=4 iflag=fullblock oflag=direct conv=fsync status=none' && touch "$tmp/grown"
}
# The stand-in for xl cannot migrate a file system. The keepers start db again, and prefer another host now.
before_hand_over() { on node1 'xen-domctl enroll db --prefer node3 >/dev/null'; }
hand_over() { on node1 'for try in $(seq 20); do kill $(cat /run/db.pid); xen-domctl shutdown --again db && exit; sleep 1; done; false'; }
# These hosts take no commands from each other, so it is typed where db runs.
prefers_none() { on "$(holder)" 'xen-domctl set db --reset prefer'; }
after_hand_over() { wait_for 30 prefers_none; }
# A volume of no guest changes hosts as in a migration, during its resync.
before_park() {
    a_volume parked "$source" "$partner"
    vg lvchange -y --rebuild "$(disk "$partner")" vg/parked
    await node1 30 'dmsetup status vg-parked-real | grep recover'
}
park() { vg lvchange --park vg/parked && on node3 'vg-tool lvchange -aey vg/parked'; }
after_park() {
    await node1 30 'vg-tool lvchange -an vg/parked'
    await node3 30 'vg-tool lvchange -aey vg/parked'
    wait_for 90 is_well_by_advice
    keeps_pattern parked
    on node3 'vg-tool lvremove -qq -y vg/parked'
}

# strikes FAULT HOST, ends FAULT HOST: $tmp/faults has those that last.
strikes() { echo "$1 $2" >>"$tmp/faults" && "$@"; }
ends() { sed -i "/^$1 $2\$/d" "$tmp/faults" && "end_$1" "$2"; }
is_on() { "$LAB" status | grep -q "^$1	on"; }

# The guest reads the sector too. A disk without a leg gets the bad sector where a new leg would have it.
bad_sector() {
    if [ -n "$(segments "$1" db)" ]; then spoil "$1" db "$spoiled"; else touch "$(flaws "$1")/bad-$(((9 << 20) + spoiled))"; fi
    reader=$(holder) && has_sound_copy && had_copy=true || had_copy=false
    got=0
    "$LAB" exec -n --timeout 120 "$reader" dd if=/dev/vg/db of=/dev/null bs=1M skip=9 count=1 iflag=direct status=none 2>"$tmp/read" || got=$?
    if $had_copy && must_write && { [ $got = 124 ] || grep 'Input/output' "$tmp/read"; }; then
        fail "the read of a bad sector has ended with $got, although another copy has it"
    fi
}
end_bad_sector() { :; }
# lasts SECONDS: a fault is no event. It takes its time.
lasts() { sleep "$1"; }
slow_disk() { echo 1500 >"$(flaws "$1")/slow" && lasts 20; }
end_slow_disk() { rm "$(flaws "$1")/slow"; }
dead_disk() { touch "$(flaws "$1")/dead" && lasts 5; }
end_dead_disk() { rm -f "$(flaws "$1")/dead"; }
frozen_disk() { touch "$(flaws "$1")/frozen" && lasts 5; }
end_frozen_disk() { rm "$(flaws "$1")/frozen"; }

lossy_link() { loses_frames "$1" && lasts 15; }
end_lossy_link() { loses_no_frames; }
# The host sends, and receives nothing. The cluster uses that link too, and fences the host if it has a lock.
one_way_link() { "$LAB" net tc qdisc add dev "n${1#node}eth1" root pfifo limit 0 && lasts 10; }
end_one_way_link() { "$LAB" net tc qdisc del dev "n${1#node}eth1" root; }

stopped_daemon() {
    stopped=$(nth $((random / 30)) vg-keeper target xen-keeper)
    echo "$stopped was stopped" >>"$tmp/typed"
    on "$1" "kill -STOP \$(cat /run/$stopped.pid)" && lasts 15
}
end_stopped_daemon() { ! is_on "$1" || on "$1" "kill -CONT \$(cat /run/$stopped.pid)"; }
full_var() { on "$1" 'for size in 256 16 1; do for n in $(seq 16); do fallocate -l ${size}M /var/full.$size.$n || break; done; done 2>/dev/null
    cat /dev/zero >/var/full.rest 2>/dev/null || :' && lasts 10; }
end_full_var() {
    was_on=true
    is_on "$1" || { "$LAB" start "$1" && was_on=false; }
    on "$1" 'rm -f /var/full.*; sync -f /var'
    $was_on || starts_daemons "$1"
}
power_cut() { "$LAB" kill "$1"; }
end_power_cut() { :; }
reinstall() { "$LAB" kill "$1" && is_reinstalled "$1"; }
end_reinstall() { :; }
# That host has a battery.
blackout() {
    for other in $(without "$1" "$hosts"); do "$LAB" kill "$other"; done
    lasts 15 && "$LAB" kill "$1"
}
end_blackout() { :; }
