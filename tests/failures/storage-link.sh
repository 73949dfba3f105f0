# The storage cable of the domain's host is pulled, and the client still reaches the guest. The guest goes on with its
# own half when that is recorded. Then the host dies: the other half lacks records, and is not started. A person gives
# them up. When the host returns, the halves are not joined until the person says so. A volume that the host mirrors
# is resynced at once, and the records that were given up are kept in another volume.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
"$LAB" cut "$here" eth1
only_current "$here"
runs_on
"$LAB" kill "$here"
stays_off
last_record=$(acknowledged)
newest="the newest copy of its data is on $(half "$here")"
! is_raid || newest="its newest copy is $(half "$here")"
await "$other" 30 "! xen-domctl create web 2>/run/refused && grep '$newest' /run/refused"
given_up=$(($(reports) + 1))
await "$other" 30 "xen-domctl create web --accept-stale '$here burnt'"
comes_back "$other"
are_current "$(half "$other")" || fail "$(ask xen-domctl copies)"
ask xen-domctl copies | grep -q "$here burnt" || fail 'the reason is not recorded'
"$LAB" join "$here" eth1
boots "$here"
if is_raid; then
    check_says 'vg/root_given_up has the writes'
    on "$other" "vg-tool lvchange -p rw vg/root_given_up && vg-tool lvchange -aey vg/root_given_up &&
        mount -t ext4 -o ro /dev/vg/root_given_up /mnt && records check /mnt/var/records --upto $last_record && umount /mnt &&
        vg-tool lvremove -y vg/root_given_up"
    all_is_whole
    notes_places root "$(place root size)" "$here"
else
    await "$other" 60 'dmesg | grep -q "has run alone"'
    are_current "$(half "$other")" || fail 'the halves were joined'
    # vg-keeper may be at work on the domain.
    await "$other" 30 "xen-domctl heal web --overwrite $(half "$here")"
fi
