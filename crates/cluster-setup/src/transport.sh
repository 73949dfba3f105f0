# The steps of transport.rs on a host. It follows host.sh.
# shellcheck shell=sh disable=SC2154 # the files are host.sh's

choose() { put_lines "$transport_file" "$1"; }

# choose_aoe NIC: a frame carries 1 KiB at MTU 1500 and 8.5 KiB at 9000, and the driver's window counts frames.
choose_aoe() {
    if [ -e "$transport_file" ]; then systemctl stop nvme-disks && rm "$transport_file"; fi
    read -r mtu <"/sys/class/net/$1/mtu"
    window=64
    if [ "$mtu" -lt 4200 ] && ! grep -qs '^options aoe .*aoe_maxout' --exclude=fivenines-window.conf /etc/modprobe.d/*; then
        window=128
        put_lines /etc/modprobe.d/fivenines-window.conf "options aoe aoe_maxout=$window"
        [ ! -w /sys/module/aoe/parameters/aoe_maxout ] || echo $window >/sys/module/aoe/parameters/aoe_maxout
    fi
    sectors=$(((mtu - 36) / 512))
    echo "note: at MTU $mtu, AoE writes at most $((window * sectors * 256 / 1000)) MB/s to a disk that needs 2 ms for a durable write."
}

may_use_nvme() {
    command -v nft >/dev/null || refuse 'NVMe/TCP needs a packet filter: apt-get install nftables'
    modprobe -naq nvmet-tcp nvme-tcp || refuse 'its kernel lacks NVMe/TCP: apt-get install linux-image-amd64; reboot'
    [ ! -e "$table" ] || nvme-disks --check
    for pid in $(pidof vg-keeper || :); do
        [ -e "$(readlink "/proc/$pid/exe")" ] || refuse 'its daemons are older than its packages: see rolling-upgrade(8)'
    done
}

start_nvme() {
    [ -e "$transport_file" ] || choose aoe
    systemctl try-restart aoe-guard
    quietly systemctl enable --now nvme-disks
}

# maintenance NODE FILTER: whether that holds for the node's maintenance.
maintenance() { xen-domctl maintenance "$1" --json | jq -en "input | $2" >/dev/null; }

# may_convert NODE TRANSPORT
may_convert() {
    [ -e "$transport_file.changing" ] || ! maintenance "$1" .on || refuse "is in maintenance. To end that: xen-domctl maintenance $1 off"
    [ "$2" = aoe ] || return 0
    for disk in $(nvme-disks --list 2>/dev/null | cut -f 2); do
        [ "$(blockdev --getss "$disk")" = 512 ] || refuse "$disk: AoE needs sectors of 512 bytes: remove this disk's volume group first"
    done
}

# may_lose ADDRESSES: refuses if a user of these disks would get errors. Behind a gate it would wait.
may_lose() {
    for name in $1; do
        [ -b "/dev/etherd/$name" ] || continue
        mounted=$(lsblk -nro MOUNTPOINT "/dev/etherd/$name" | xargs)
        [ -z "$mounted" ] || refuse "$mounted needs the disk $name: unmount $mounted first"
        ! grep -qsx "$(stat -c %t:%T "/dev/etherd/$name")" /sys/bus/xen-backend/devices/*/physical_device ||
            refuse "a guest uses the disk $name directly, without a volume: shut the guest down first"
    done
}

# Whether each running domain has all its copies.
has_all_copies() {
    domains=$(xen-domctl list --cluster --json) && copies=$(xen-domctl copies --json) &&
        printf '%s\n' "$domains" "$copies" | jq -es 'map(select(.host // "" | . != "").name) as $held
            | all(select(.current == false).domain | IN($held[]) | not)' >/dev/null
}
# A resync or a migration may take hours. cluster-stat shows it.
await_copies() { until has_all_copies; do sleep 5; done; }

# vacate NODE: its vote stays, so only its disks count.
vacate() {
    [ -e "$transport_file.changing" ] || await_copies
    put_lines "$transport_file.changing" '# cluster-setup transport has put this host in maintenance.'
    quietly xen-domctl maintenance "$1" on
    while maintenance "$1" 'any(.domains[]; .state | IN("moves", "queued", "arrives"))'; do sleep 5; done
    (await 120 '' maintenance "$1" '.on and .domains == [] and all(.needed[]?; .vote)') 2>/dev/null ||
        refuse "$(xen-domctl maintenance "$1" 2>&1 || :)
Shut these guests down, or move their volumes. The host stays in maintenance."
}

# Both programs end only when their disks have finished all requests. nvme-disks then goes on with the others' disks.
close_exports() {
    systemctl stop aoe-vblade nvme-disks
    choose none
    systemctl start nvme-disks
}

is_gone() { [ ! -e "/dev/etherd/$1" ] || { aoe-flush --dead "$1"; aoe-flush; false; }; }
await_loss() { for name in $1; do await 120 "$name is still open: see lsblk /dev/etherd/$name" is_gone "$name"; done; }

# open_exports TRANSPORT ADDRESSES
open_exports() {
    choose "$1"
    systemctl reload-or-restart "$(exporter)"
    await_disks "$2" ''
}

# come_back NODE
come_back() {
    quietly xen-domctl maintenance "$1" off
    rm "$transport_file.changing"
    await_copies
    while maintenance "$1" 'any(.domains[]; .state == "returns")'; do sleep 5; done
}
