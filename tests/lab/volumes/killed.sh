#!/bin/sh
# killed.sh KIND: a command is killed before each of its writes and each ioctl that changes a device. Both programs
# then read the group as it was or as it is to be. The next command, which is about another volume, leaves nothing
# suspended, and the data is right. After each write the devices are also taken away, as with the power.
# shellcheck disable=SC2317 # functions that are called by their names
. "$(dirname -- "$0")/lib.sh"
export LVM_SYSTEM_DIR=/run/quick
mkdir -p "$LVM_SYSTEM_DIR"
echo 'backup { backup = 0 archive = 0 } devices { filter = ["a|vdb|", "r|.*|"] } global { thin_check_executable = "" }' \
    >"$LVM_SYSTEM_DIR/lvm.conf"

listed() { "$1" lvs -a --noheadings -o lv_name,lv_size,origin v | xargs; }
# A mirror that stops during a resync starts with a stale leg, and no vg-keeper runs here to record it as current again.
in_sync() {
    [ -n "$clustered" ] && ! dmsetup info -c --noheadings -o attr | grep -q s || return 0
    tries=0
    while dmsetup status --target raid | grep ' raid1 ' | grep -qv ' AA \([0-9]*\)/\1 idle'; do
        [ $((tries += 1)) -lt 600 ] || fail "the resync does not end: $(dmsetup status)"
        sleep 0.1
    done
}
restore() {
    dd if=image of=/dev/vdb bs=1M oflag=direct status=none
    [ -z "$clustered" ] || vg-tool vgck -qq --updatemetadata --accept-stale v 2>/dev/null
    vg-tool vgchange -q -ay v
    $prepare
}

# once CALL POWER COMMAND...
once() {
    step="$name, $1, power $2" call=$1 power=$2
    shift 2
    restore
    killed_at "$call" "$@"
    if [ "$power" = off ]; then
        in_sync
        dmsetup remove_all
        rm -rf /dev/v /dev/mapper/v-* /run/lock/lvm/U_*
    fi
    state=$(listed lvm2)
    equal "$step: both programs" "$(listed vg-tool)" "$state"
    [ "$state" = "$old" ] || [ "$state" = "$new" ] || echo "$state" | grep -q "$between" || fail "$step: $state"
    vg-tool lvchange -an v/other 2>err
    equal "$step: warnings" "$(grep -v 'vg-keeper does not run' err)" ''
    # A parked volume is suspended.
    equal "$step: devices that do not run" \
        "$(dmsetup info -c --noheadings -o attr,name | grep -v -e '^L--' -e '^No dev' -e "^L-sw:$parked\$")" ''
    equal "$step: unfinished work" "$(find /run/lock/lvm -name 'U_*')" ''
    vg-tool vgchange -q -ay v
    $prepare
    if [ "$state" != "$new" ] || [ "$old" = "$new" ]; then vg-tool "$@" >out 2>&1 || fail "$step: again: $(cat out)"; fi
    equal "$step: in the end" "$(listed vg-tool) $(sizes) $($check)" "$new $wanted"
    # LVM2 knows no gates.
    if [ "$name" = gated ]; then vg-tool vgchange -q -an v; else lvm2 vgchange -qq -an v; fi
    equal "$step: what lvm2 leaves" "$(devices)" 'No devices found'
}
sizes() { vg-tool vgchange -q -ay -K v && dmsetup table | cut -d' ' -f1-4 | sort | xargs; }

# killed NAME CHECK COMMAND...: CHECK prints what the volumes have after the command.
killed() {
    name=$1 check=$2
    shift 2
    restore
    old=$(listed vg-tool)
    calls=$(calls_of "$@")
    new=$(listed vg-tool) wanted="$(sizes) $($check)"
    equal "$name: the data" "${wanted##*=}" "$data"
    vg-tool vgchange -q -an v
    [ "$old" = "$new" ] || echo "$calls" | grep -q write || fail "$name: calls.c has seen no write"
    for at in $calls; do
        once "$at" on "$@"
        [ "${at%:*}" != write ] || once "$at" off "$@"
    done
    echo "$name: killed before $(counts "$calls")"
}
image() {
    vg-tool lvcreate -q -an -l 1 -n other v 2>/dev/null
    in_sync
    vg-tool vgchange -q -an v
    dd if=/dev/vdb of=image bs=1M count=10 iflag=direct status=none
}
# apart ORIGIN SNAPSHOT: a write to the origin does not reach the snapshot.
apart() { put "$1" newest && echo "=$(got "$1") $(got "$2")"; }
mirrored() { echo "=$(got m)"; }
written() { put m newest && mirrored; }
prepare=: between='^$' parked='' clustered=''

snapshots() {
    new_group 1M
    vg-tool lvcreate -q -y -n o -L 2M v
    put o old
    image
    data='newest old'
    killed snapshot 'apart o s' lvcreate -s -n s -L 1M v/o
    between='c.unfinished'
    killed clone 'apart o c' clone v/o v/c

    between='^$'
    restore
    vg-tool lvremove -q -y v/other
    vg-tool lvcreate -q -s -n s -L 1M v/o
    put o new
    image
    killed extend 'apart o s' lvextend -L 2M v/s
    killed rename 'apart p s' lvrename v o p
    killed deactivate 'apart o s' lvchange -an v/o
    data='newest newest'
    killed remove 'apart o o' lvremove -y v/s
    between='\[s\]' data=old
    content() { echo "=$(got o)"; }
    killed merge content lvconvert --merge v/s
    # The same command, when it finds that the kernel has nothing left to merge.
    merged() {
        vg-tool lvconvert -q --merge -b v/s 2>/dev/null || return 0
        until dmsetup status v-o | grep -q ' 16/[0-9]* 16'; do :; done
    }
    prepare=merged
    killed merged content lvconvert --merge v/s
    between='^$' data='newest old' prepare='vg-tool lvchange --gate v/o'
    killed gated 'apart o s' lvextend -L 3M v/o
}

pools() {
    new_group 1M
    image
    data=0.00
    empty() { echo "=$(column p data_percent)"; }
    killed pool empty lvcreate -T -L 2M --poolmetadataspare n v/p
    restore
    vg-tool lvremove -q -y v/other
    vg-tool lvcreate -q -T -L 2M --poolmetadataspare n -V 1M -n t v/p
    put t old
    image
    killed thinremove empty lvremove -y v/t
    data=old
    thin() { echo "=$(got t)"; }
    killed thincreate thin lvcreate -V 1M -n u -T v/p
    killed pooldata thin lvextend -L 3M v/p
    data='newest old'
    killed thinsnapshot 'apart t s' lvcreate -s -n s v/t
    data=768
    metadata() { echo "=$(dmsetup status v-p-tpool | cut -d' ' -f5 | cut -d/ -f2)"; }
    killed poolextend metadata lvextend --poolmetadatasize 3M v/p
}

# Mirrored volumes, with all legs on the one disk.
mirrors() {
    for type in raid1 mirror; do
        new_group 1M
        image
        data=newest
        killed "$type" written lvcreate -y --type "$type" -m 1 --alloc anywhere -n m -L 2M v
        restore
        vg-tool lvremove -q -y v/other
        vg-tool lvcreate -q -y --type "$type" -m 1 --alloc anywhere -n m -L 2M v 2>/dev/null
        put m old
        image
        data=old
        killed "${type}extend" mirrored lvextend -L 3M v/m
        data=
        killed "${type}remove" 'echo =' lvremove -y v/m
    done
}

# In a clustered group they have gates and a record. LVM2 does not read such a group.
# The cluster also knows that the image is older than the last change. lvm/erase kills a command while it erases.
clustered() {
    lvm2() { vg-tool "$@"; }
    clustered=y
    new_group 1M y
    image
    data=newest
    killed clustered written lvcreate -y --no-erase -m 1 --alloc anywhere -n m -L 2M v
    restore
    vg-tool lvremove -q -y v/other
    vg-tool lvcreate -q -y -m 1 --alloc anywhere -n m -L 2M v 2>/dev/null
    put m old
    image
    data=old
    killed clusteredextend mirrored lvextend --no-erase -L 3M v/m
    parked=v-m
    # The first command that parks a volume makes the host's flush sink, and so has more ioctls than the later ones.
    restore
    vg-tool lvchange --park v/m
    vg-tool vgchange -q -an v
    killed park mirrored lvchange --park v/m
    prepare='vg-tool lvchange --park v/m'
    killed unpark mirrored lvchange -aey v/m
}

"$1"
