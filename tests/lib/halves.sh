# Sourced after guests.sh by the tests whose guests are made by domu-new and run without Xen: see tests/lib/mocks/xl-md.
# shellcheck shell=sh disable=SC2154,SC2016 # top and tmp are base.sh's; commands for the hosts

# give_guests NODE...: stand-ins for xl and for debootstrap, which installs a system of a few files. vg-keeper runs.
give_guests() {
    for host in "$@"; do
        "$LAB" push "$host" "$top/tests/lib/mocks/xl" /opt/fivenines/xl-without-disks
        "$LAB" push "$host" "$top/tests/lib/mocks/xl-md" /opt/fivenines/xl
        on "$host" 'modprobe raid1; cd /opt/fivenines; cat >debootstrap; chmod +x debootstrap' <<'END'
#!/bin/sh -e
for root; do [ ! -d "$root" ] || cd "$root"; done
mkdir bin sbin etc
cp /usr/bin/busybox bin/sh
for program in bin/cat bin/mkdir bin/tar bin/test bin/mdadm bin/udevadm sbin/init; do ln -s /bin/sh $program; done
printf '#!/bin/sh\necho "$0" >>/etc/shadow\n' | tee bin/passwd >bin/chpasswd
chmod +x bin/*passwd
END
        daemon "$host" vg-keeper vg-keeper
    done
    for host in "$@"; do
        on "$host" 'until ! flock -sn /run/vg-keeper.lock true; do sleep 1; done'
    done
}

clues() {
    [ "$status" != 0 ] || return 0
    "$LAB" exec -n --timeout 60 node1 sh -c 'PATH=/opt/fivenines:$PATH; tail -n 30 /run/vg-keeper.log; cat /proc/mdstat
        xen-domctl copies; dmesg | tail -n 20'
}

says() { grep -q -- "$1" "$tmp/err" || fail "not said: $1: $(cat "$tmp/err")"; }
# notes GUEST TEXT: the guest on node1 writes it durably to a file.
notes() { on node1 "echo $2 >/run/guests/$1/note && sync -f /run/guests/$1/note"; }
# is_whole GUEST: waits until the record calls both halves current, and md uses both.
is_whole() {
    await node1 60 "[ \$(xen-domctl copies $1 | grep -c '_mirror[01]  *current ') = 2 ] && [ \$(cat /sys/block/\$(basename \$(readlink -f /dev/md/$1))/md/degraded) = 0 ]"
}
# has_noted GUEST TEXT: shuts the guest down. Each half alone has a sound file system with that text.
has_noted() {
    equal "the halves of $1" "$(on node1 "xen-domctl shutdown $1 && vg-tool lvchange -q -aey vg/$1_mirror0 vg/$1_mirror1 &&
        for half in /dev/vg/$1_mirror[01]; do e2fsck -fn \$half >&2 && debugfs -R 'cat note' \$half; done
        vg-tool lvchange -an vg/$1_mirror0 vg/$1_mirror1" | xargs)" "$2 $2"
}
# are_equal GUEST: as after a full resync, the halves of the running guest have the same bytes.
are_equal() {
    equal "different halves of $1" "$(on node1 "mount -o remount,ro /run/guests/$1; for half in /dev/vg/$1_mirror[01]; do
            dd if=\$half bs=1M iflag=direct,count_bytes count=\$(blockdev --getsize64 /dev/md/$1) status=none | cksum
        done; mount -o remount,rw /run/guests/$1" | uniq -c | awk '{ print $1, ($3 > 0) }')" '2 1'
}
