# Sourced after containers.sh: hosts as cluster-setup finds them, with the packages, sshd and ifupdown.
# shellcheck shell=sh disable=SC2154,SC2016 # variables of base.sh and containers.sh; commands for the hosts
cache=${XDG_CACHE_HOME:-$HOME/.cache}/fivenines
requires ssh ssh-keygen losetup mkfs.ext4 "$cache/fence-agents/sbin/fence_ipmilan"
[ -d "$cache/servers" ] || skip 'needs scripts/install-deps'
cp -a "$cache/servers/." "$common"
cp "$cache/fence-agents/sbin/fence_ipmilan" "$common/usr/sbin/"
"$top/scripts/install" DESTDIR="$common" BUILT="$BIN"
stand_in xl 'export XL_STATE=/run/xl
    if [ "$1 ${3-}" = "sched-credit2 0" ]; then
        [ $# = 3 ] || echo "$5" >/run/weight
        exec echo "Domain-0 0 $(cat /run/weight 2>/dev/null || echo 256) 0"
    fi
    if [ "$1" = info ]; then /opt/mocks/xl info | sed "s/dom0_mem.*/placeholder\ntotal_memory : 65000/"; else exec /opt/mocks/xl "$@"; fi'
stand_in update-grub 'GRUB_CMDLINE_XEN=earlier; . /etc/default/grub.d/fivenines.cfg; echo "$GRUB_CMDLINE_XEN" >/boot/grub/grub.cfg'
stand_in modprobe '[ "$1" != xen_wdt ] || : >/dev/watchdog-xen'
stand_in udevadm :
stand_in aoe-discover :
stand_in aoe-stat '[ $# != 0 ] || set -- --interface eth1 --timeout 0.2; exec /usr/sbin/aoe-stat "$@"'
ssh-keygen -q -t ed25519 -N '' -f "$tmp/shared/key"

# a_disk NAME [LOSETUP-OPTION...]: sets $loop. Hosts that boot afterwards see it as /dev/sdNAME.
links='' binds=''
a_disk() {
    disk=$1
    shift
    truncate -s 32M "$tmp/disk$disk"
    loop=$(losetup -f --show "$@" "$tmp/disk$disk")
    cleanup "losetup -d $loop"
    binds="$binds --bind $loop" links="$links ln -s $loop /dev/disk/by-id/wwn-$disk; ln -s $loop /dev/sd$disk;"
}

# a_fresh_host nodeN: it has 192.0.2.N on eth0.
a_fresh_host() {
    a_container "$1"
    # shellcheck disable=SC2086 # a list of options
    boots "$1" --bind-ro "$cache/fence-agents" $binds
    # nspawn's /sys has the interfaces of this machine.
    on "$1" 'mkdir /run/sys; mount -t sysfs -o ro none /run/sys
        for folder in class/net devices/virtual/net; do mount --bind /run/sys/$folder /sys/$folder; done'
    on "$1" "mkdir -p /dev/disk/by-id; $links
        ip address add 192.0.2.${1#node}/24 dev eth0; ip link set eth0 up"
    on "$1" 'rm -rf /root/.ssh /root/.bashrc /etc/network /boot/grub
        mkdir -p /root/.ssh /etc/network/if-pre-up.d /etc/network/if-up.d /run/network /run/sshd /boot/grub
        echo "source /etc/network/interfaces.d/*" >/etc/network/interfaces
        { printf "# gr\366\337e\n"; for n in 1 2 3 4 5 6 7 8 9; do echo 192.0.2.$n node$n; done; } | sed "/$(uname -n)/s/.* /127.0.1.1 /" >/etc/hosts
        cp /mnt/key /root/.ssh/id_ed25519; cp /mnt/key.pub /root/.ssh/authorized_keys
        echo "* $(cat /mnt/key.pub)" >/root/.ssh/known_hosts
        id sshd || useradd -r sshd
        usermod -p "*" root
        systemd-run -p Type=notify /usr/sbin/sshd -D -f /dev/null -h /mnt/key
        printf "[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n" >/etc/systemd/system/xendomains.service
        systemctl enable --now xendomains fivenines.target aoe-vblade cluster-join xen-receive xen-keeper node-drain' \
        >"$tmp/out" 2>&1 || fail "$(cat "$tmp/out")"
}

# says STATUS TEXT ARGUMENTS
says() {
    fails "$1" on node1 "cluster-setup $3"
    grep -qF -- "$2" "$tmp/out" "$tmp/err" || fail "$3: $(cat "$tmp/out" "$tmp/err")"
}
# interrupted ARGUMENTS PATTERN: kills the command with its children whenever it begins such a step for the first time, and
# types it again. Each round has a new pipe: a dying child may still hold the former one, and end it before the command opens it.
interrupted() {
    on node1 ": >/run/seen
        until grep -q '^Done\|^There is nothing' /run/seen; do
            rm -f /run/fifo; mkfifo /run/fifo
            setsid cluster-setup $1 >/run/fifo 2>/run/said &"'
            while read -r line; do
                ! grep -qxF "$line" /run/seen || continue
                echo "$line" | tee -a /run/seen
                case $line in '"$2"') kill -KILL -$! 2>/dev/null && break ;; esac
            done </run/fifo
            wait $! 2>/dev/null || [ $? = 137 ] || { cat /run/said; exit 1; }
        done'
}
group() { on "$1" 'vg-tool vgs --noheadings -o vg_name,vg_attr,pv_count' | xargs; }
