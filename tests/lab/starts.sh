#!/bin/sh
# xen-domctl attaches volumes and bridges in place of Xen's hotplug scripts: with the same result, with the same refusals,
# in under half of their time, and as quickly beside 400 disks as beside 4. An administrator's scripts still run.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the host
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
same_result
disk_in_use
own_scripts
durations
END

# Each of Xen's scripts opens this file first.
script_log=/var/log/xen/xen-hotplug.log
forgets_scripts() { on node1 "rm -f $script_log"; }
no_script_has_run() {
    on node1 "[ ! -e $script_log ]" || fail "a script has run. If Debian has changed it, see crates/xen-host/src/hotplug/scripts.rs"
}

# a_guest NAME [LINE...]: its file. The guest only waits for a root file system.
a_guest() {
    guest=$1
    shift
    printf '%s\n' "name = '$guest'" "type = 'pvh'" "kernel = '/boot/vmlinuz-xenU'" 'memory = 104' "tsc_mode = 'native'" \
        "extra = '$guest_arguments root=/dev/sdz rootwait'" "$@" | on node1 "cat >/etc/xen/$guest.cfg"
}
disks="disk = [ '/dev/vg/root,,xvda', '/dev/vg/data,,xvdb' ]"

setup() {
    hosts_up 1 --mem 1792
    give_programs node1
    a_cluster node1
    on node1 'vg-tool pvcreate /dev/vdc && vg-tool vgcreate vg /dev/vdc &&
        vg-tool lvcreate -n root -L 8M vg && vg-tool lvcreate -n data -L 8M vg && vg-tool vgchange -an vg'
    a_guest web "$disks" "vif = [ 'bridge=xenbr0' ]"
}

# devices NAME: all that the scripts set, without the numbers that differ between two starts.
devices() {
    on node1 "sh -s $1" <<'END'
id=$(xl domid "$1")
for disk in $(xenstore-list "backend/vbd/$id"); do
    folder=backend/vbd/$id/$disk
    volume=$(xenstore-read "$folder/params")
    [ "$(xenstore-read "$folder/physical-device")" = "$(stat -L -c %t:%T "$volume")" ] && echo "$disk has its device"
    [ "$(xenstore-read "$folder/physical-device-path")" = "$(readlink -f "$volume")" ] && echo "$disk has its path"
    xenstore-read "$folder/hotplug-status"
done
for nic in 0 1; do
    port=/sys/class/net/vif$id.$nic
    cat "$port/address" "$port/mtu" "$port/flags"
    basename "$(readlink "$port/master")"
    xenstore-read "backend/vif/$id/$nic/hotplug-status" "/local/domain/$id/device/vif/$nic/mtu"
done
END
}

same_result() {
    on node1 'ip link add jumbo type bridge && ip link set jumbo mtu 9000 up'
    a_guest two "$disks" "vif = [ 'bridge=jumbo', 'bridge=xenbr0,mtu=1400' ]"
    forgets_scripts
    on node1 'xen-domctl create /etc/xen/two.cfg && xl pause two && xen-domctl show two --file >/run/shown.cfg'
    ours=$(devices two)
    on node1 'xen-domctl destroy two && ! ls /sys/class/net | grep vif'
    no_script_has_run

    on node1 'vg-tool vgchange -aey vg && xl create -p /run/shown.cfg'
    on node1 "[ -e $script_log ]" || fail 'plain xl has run no script'
    equal 'the devices' "$ours" "$(devices two)"
    equal 'connected devices' "$(echo "$ours" | grep -c connected)" 4
    on node1 'xl destroy two && vg-tool vgchange -an vg'
}

# is_refused NAME
is_refused() {
    ! on node1 "xen-domctl create /etc/xen/$1.cfg" || fail "$1 has started"
    ! on node1 "xl domid $1" || fail "$1 is left"
}

disk_in_use() {
    echo 'plain xl has given a volume to another guest'
    a_guest stranger "disk = [ '/dev/vg/data,,xvda' ]"
    on node1 'vg-tool lvchange -aey vg/data && xl create -p /etc/xen/stranger.cfg'
    is_refused web
    echo 'it is refused at the last moment too, when xl runs the script'
    a_guest second "disk = [ '/dev/vg/data,,xvda' ]"
    on node1 'BASH_ENV=/run/xen-domctl/.hotplug xl create -p /etc/xen/second.cfg 2>&1' | grep 'in a guest domain'
    on node1 'xl destroy stranger && mke2fs -q /dev/vg/data && mount -t ext4 /dev/vg/data /mnt'
    on node1 'BASH_ENV=/run/xen-domctl/.hotplug xl create -p /etc/xen/second.cfg 2>&1' | grep 'in the privileged domain'
    on node1 'umount /mnt && xen-domctl create /etc/xen/web.cfg && xl pause web'

    echo 'and plain xl does not get the volume of a guest of ours'
    on node1 'xl create -p /etc/xen/second.cfg 2>&1' | grep 'in a guest domain'
    on node1 'xen-domctl destroy web'
}

own_scripts() {
    on node1 sh <<'END'
cd /etc/xen/scripts
cp block /run/block
sed -i '1a echo edited >>/run/own' block
printf '%s\n' '#!/bin/bash' '/etc/xen/scripts/vif-bridge "$@" && echo wrapper >>/run/own' >vif-own
mkdir -p vif-post.d
echo 'echo hook >>/run/own' >vif-post.d/own.hook
chmod +x vif-own vif-post.d/own.hook
END
    a_guest own "disk = [ '/dev/vg/data,,xvda' ]" "vif = [ 'bridge=xenbr0', 'bridge=xenbr0,script=vif-own' ]"
    on node1 'xen-domctl create /etc/xen/own.cfg && xl pause own'
    equal 'what has run' "$(on node1 'sort /run/own' | xargs)" 'edited hook hook wrapper'
    on node1 'cp /run/block /etc/xen/scripts/block && rm -r /etc/xen/scripts/vif-post.d'
    on node1 'xen-domctl network-attach own bridge=xenbr0 vifname=named && [ -e /sys/class/net/xenbr0/brif/named ]'
    on node1 'xen-domctl destroy own'
}

# The host's /run/timed-xl notes the uptime before and after `xl create', which ends with the guest's first instruction.
a_stopwatch() {
    on node1 'cat >/run/timed-xl; chmod +x /run/timed-xl' <<'END'
#!/bin/sh
[ "$1" = create ] || exec xl "$@"
read -r began _ </proc/uptime
xl "$@" || exit
read -r ended _ </proc/uptime
echo "$began $ended" >/run/took
xl pause "$(basename "$2" .cfg)"
END
}

# plain_start NAME: the seconds of xl.
plain_start() {
    on node1 "/run/timed-xl create /etc/xen/$1.cfg >&2 && cat /run/took && BASH_ENV=/run/no-script xl destroy $1" |
        awk '{ print $2 - $1 }'
}
# our_start: the seconds of xl, and those from the start of xen-domctl, which is before its lock.
our_start() {
    on node1 'read -r typed _ </proc/uptime; XL=/run/timed-xl xen-domctl create /etc/xen/web.cfg >&2 &&
        echo $(cat /run/took) $typed && xen-domctl destroy web >&2' | awk '{ print $2 - $1, $2 - $3 }'
}
median() { sort -n | sed -n 2p; }

# neighbours DISKS: five paused guests have that many disks in all. The scripts would take minutes for them.
neighbours() {
    for number in 0 1 2 3 4; do a_guest "neighbour$number"; done
    on node1 "bash -s $1" <<'END'
set -e
export BASH_ENV=/run/no-script
for guest in 0 1 2 3 4; do xl destroy "neighbour$guest" 2>/dev/null || :; done
major=$(awk '$2 == "device-mapper" { print $1 }' /proc/devices)
tables=
for ((disk = 0; disk < $1; disk++)); do
    [ -e "/dev/mapper/idle$disk" ] || tables+="idle$disk,,$((1000 + disk)),rw,0 2048 error;"
done
dmsetup create --concise "${tables%;}"
for guest in 0 1 2 3 4; do
    list= keys=()
    for ((disk = guest; disk < $1; disk += 5)); do list+="'/dev/mapper/idle$disk,,$((1 << 28 | disk << 8))',"; done
    xl create -q -p "/etc/xen/neighbour$guest.cfg" "disk=[${list%,}]"
    id=$(xl domid "neighbour$guest")
    for ((disk = guest; disk < $1; disk += 5)); do
        printf -v device %x:%x "$major" $((1000 + disk))
        keys+=("backend/vbd/$id/$((1 << 28 | disk << 8))/physical-device" "$device")
    done
    [ -z "$list" ] || xenstore-write "${keys[@]}"
done
END
}

# measures WHAT: prints a line of the table, and sets $ours and $plain to the seconds for attaching two disks and a NIC.
# Those are what a start takes longer than that of a guest without devices. $plain is empty if plain xl gives up.
measures() {
    bare=$(for _ in 1 2 3; do plain_start bare; done | median)
    for _ in 1 2 3; do our_start; done >"$tmp/ours"
    equal 'our starts' "$(wc -l <"$tmp/ours")" 3
    ours=$(cut -d ' ' -f 1 "$tmp/ours" | median | awk -v bare="$bare" '{ print $1 - bare }')
    whole=$(cut -d ' ' -f 2 "$tmp/ours" | median)
    on node1 'vg-tool vgchange -aey vg' >&2
    plain=$(plain_start web | awk -v bare="$bare" '{ print $1 - bare }')
    # The programs of a script that xl has killed may still have a volume open.
    await node1 60 'vg-tool vgchange -an vg' >&2
    echo "$1: xl without devices $bare s; attaching $ours s, with plain xl ${plain:-over 40} s; our whole start $whole s" >>"$tmp/table"
}
holds() { awk "BEGIN { exit !($1) }" || fail "not true: $1. $(cat "$tmp/table")"; }

durations() {
    a_stopwatch
    a_guest bare
    on node1 'echo "exit 0" >/run/no-script'
    measures 'the first guest'
    holds "$ours < ${plain:?} / 2"
    for count in 4 40 400; do
        neighbours $count
        measures "the sixth guest, beside $count disks"
        holds "$ours < ${plain:-40} / 2"
        [ $count != 4 ] || beside_few=$ours
    done
    cat "$tmp/table"
    # Two runs of the same start differ by up to a third.
    holds "$ours < $beside_few * 1.5"
}

run_steps
