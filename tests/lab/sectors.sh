#!/bin/sh
# One bad sector costs one sector: in a read, a scrub, a resync and a move, for legs and for a guest's own md. The disks'
# bytes are compared with what was written. No Xen: md runs in the hosts.
# In steps: each has its own volumes.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
a_read
a_scrub
a_resync
a_move
no_mirror
md_read
md_scrub md_read
md_stopped md_read
md_rebuild md_read
END
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/halves.sh"
. "$top/tests/lib/three-hosts.sh"
. "$top/tests/lib/flaws.sh"
first=$((6 << 20 | 1536)) second=$((10 << 20 | 512))

# node2's errors pass the gates, and the others' wait there. MEDIUM names another host for that.
setup() { flawed_hosts --medium-errors "${MEDIUM:-node2}"; }

# without_dropping COMMAND...: no copy becomes stale meanwhile.
without_dropping() {
    before=$(on node1 'grep -c "goes on without" /run/vg-keeper.log || :')
    "$@"
    equal 'copies that were dropped' "$(on node1 'grep -c "goes on without" /run/vg-keeper.log || :')" "$before"
}

a_read() {
    for other in node1 node3; do
        a_volume data node2 "$other"
        # md reads from one leg, and does not say from which.
        spoil node2 data "$first" && spoil "$other" data "$second"
        spoil "$other" data $((first + 65536)) && spoil node2 data $((second + 65536))
        without_dropping reads_pattern data
        [ "$(find "$LAB_DIR"/node*/vdc.flaws -type f | wc -l)" -le 2 ] || fail 'the sectors that were read are still bad'
        has_pattern data '' node2 "$other"
        rm -f "$LAB_DIR"/node*/vdc.flaws/*
        is_removed data
    done
}

# Nothing else reads a leg on another host.
a_scrub() {
    a_volume data node1 node2
    a_guest db data
    spoil node2 data "$first" && spoil node1 data "$second"
    without_dropping on node1 'xen-domctl scrub db'
    is_flawless
    has_pattern data '' node1 node2
    on node1 'xen-domctl destroy db'
    is_removed data
}

# The volume is converted while it is in use, so it also has an idle gate.
a_resync() {
    a_volume data node2
    spoil node2 data "$first" && spoil node2 data "$second"
    vg lvconvert -y -m 1 vg/data /dev/vdc
    finds "critical unreadable vg/data: vg/data_rimage_0 has a bad sector at byte $((6 << 20)) and at 1 more"
    finds 'stalled vg/data'
    echo 'only the requests that touch those bytes fail'
    on node1 'zcat /var/pattern.gz | timeout 60 dd of=/dev/vg/data bs=1M count=6 iflag=fullblock oflag=direct status=none'
    on node1 'rm -f /run/enough; setsid sh -c "until [ -e /run/enough ]; do
        zcat /var/pattern.gz | dd of=/dev/vg/data bs=4k count=50 iflag=fullblock oflag=direct status=none || echo failed; done" >/run/writer 2>&1 &'
    fails_to_read data "$first"
    reads data $((first + 4096))
    fails_to_read data "$second"
    equal 'what a writer has met meanwhile' "$(on node1 'touch /run/enough; cat /run/writer')" ''
    has_pattern data '' node2
    echo 'the command that is offered, typed on another host'
    advice=$(findings | jq -r 'select(.cause == "unreadable vg/data") | .command')
    echo y | on node3 "$advice"
    has_legs data node1 node2
    has_pattern data "$first $second" node1 node2
    equal 'logged sectors' "$(on node1 'grep -o "at byte [0-9]*" /var/log/vg-tool-zeroed.log | cut -d " " -f 3' | xargs)" "$first $second"
    is_removed data
}

a_move() {
    a_volume data node1 node2
    spoil node2 data "$first"
    without_dropping vg pvmove -n data /dev/etherd/e0.2 /dev/etherd/e0.3
    has_pattern data '' node1 node3
    rm "$(flaws node2)"/*
    is_removed data
}

no_mirror() {
    a_volume data node2
    spoil node2 data "$first"
    fails_to_read data "$first"
    reads data $((first - 4096))
    finds 'unreadable vg/data'
    echo 'a move waits for the command, and ends by itself afterwards'
    vg lvchange -an vg/data
    if vg pvmove -n data /dev/etherd/e0.2 /dev/etherd/e0.3 2>"$tmp/err"; then fail 'moved'; fi
    says 'vg-tool lvchange --zero-unreadable vg/data'
    finds 'stalled vg: a move or a rebuild in vg keeps failing'
    echo 'that is still said while a slow try has the turn, for the time of four runs on each host'
    on node1 'clvm-lock "$(vg-tool lvs -a --noheadings -o vg_uuid,lv_uuid -S "lv_name =~ pvmove" | tr -d " -")" -- sh -ec "
        for second in \$(seq 20); do sleep 1; cluster-stat --check --json | grep -q \"keeps failing\"; done"'
    example fivenines-trouble.7 zero
    # A move that advances is no finding, so the check alone does not tell its end.
    await node1 90 'names=$(vg-tool lvs -a -o lv_name) && ! echo "$names" | grep pvmove'
    wait_for 90 is_well
    has_pattern data "$first" node3
    is_removed data
}

# The pattern lies in the guest's mirror, behind its file system.
md_read() {
    on node1 'set -e; for half in 0 1; do vg-tool lvcreate -qq -y -n web_mirror$half -L 16M vg /dev/etherd/e0.$((half + 2)); done
        mdadm --quiet --create /dev/md9 --run --level=1 --raid-devices=2 --metadata=1.0 --bitmap=internal --assume-clean /dev/vg/web_mirror?
        zcat /var/pattern.gz >/run/pattern; mkfs.ext4 -q /run/pattern 4M
        dd if=/run/pattern of=/dev/md9 bs=1M oflag=direct status=none; rm /run/pattern; mdadm --quiet --stop /dev/md9'
    a_guest web web_mirror0 web_mirror1
    is_whole web
    spoil node2 web_mirror0 "$first" && spoil node3 web_mirror1 $((first + 65536))
    spoil node2 web_mirror0 $((second + 65536)) && spoil node3 web_mirror1 "$second"
    without_dropping on node1 'dd if=/dev/md/web of=/dev/null bs=256k iflag=direct status=none'
    [ "$(find "$LAB_DIR"/node*/vdc.flaws -type f | wc -l)" -le 2 ] || fail 'the sectors that were read are still bad'
    rm -f "$LAB_DIR"/node*/vdc.flaws/*
    half_has_pattern node2 web_mirror0 '' && half_has_pattern node3 web_mirror1 ''
}
half_has_pattern() {
    on "$1" 'sync /dev/vdc'
    equal "the sectors of $2 that differ" "$({ head -c 4M "$tmp/pattern" && bytes_on "$1" "$2" | head -c 12M | tail -c 8M; } | other_sectors)" "$3"
}

md_scrub() {
    spoil node2 web_mirror0 "$first" && spoil node3 web_mirror1 "$second"
    # A scrub exits with 1 if the halves differ where the guest has never written.
    without_dropping on node1 'xen-domctl scrub web || [ $? = 1 ]' >"$tmp/err"
    says 'web_mirror1 had bad sectors in 4 KiB, which are written again'
    is_flawless
    half_has_pattern node2 web_mirror0 '' && half_has_pattern node3 web_mirror1 ''
    wait_for 60 is_well
}

md_stopped() {
    on node1 'xen-domctl destroy web'
    spoil node3 web_mirror1 "$second"
    fails 1 on node2 'xen-domctl scrub web'
    grep 'web_mirror1 had bad sectors in 4 KiB, which are written again' "$tmp/out"
    is_flawless
    half_has_pattern node3 web_mirror1 ''
    on node1 'xen-domctl create web'
    is_whole web
}

md_rebuild() {
    spoil node2 web_mirror0 "$first"
    touch "$(flaws node3)/dead"
    on node1 'sync -f /run/guests/web; echo x >/run/guests/web/note; sync -f /run/guests/web'
    has_legs web node2 old:node3
    await node1 60 'xen-domctl heal web --rebuild'
    finds "unreadable vg/web_mirror0: .* at byte $((6 << 20))"
    notes web 'still writes'
    revive_disk node3
    follow_advice
    has_legs web node1 node2
    half_has_pattern node2 web_mirror0 "$first"
    on node1 'dd if=/dev/md/web bs=1M skip=7 count=5 iflag=direct status=none' | cmp -i 0:$((7 << 20)) - "$tmp/pattern"
    wait_for 90 is_well
}

run_steps
