# Sourced by domu-new: the settings of a new Debian system, which is mounted on $root.
# shellcheck shell=sh disable=SC2154 # variables are domu-new's

# put PATH: writes standard input to the guest's file PATH. Never follows a symlink, which could lead to a host's file.
put() {
    folder=${1%/*}
    while [ -n "$folder" ]; do
        [ ! -L "$root$folder" ] || die "$folder: is a link in the guest, so $1 cannot be written"
        folder=${folder%/*}
    done
    [ -d "$root${1%/*}" ] || mkdir -p "$root${1%/*}"
    rm -f "$root$1"
    cat >"$root$1"
}

# has PATH: whether the guest has this file, and not a link.
has() { [ -f "$root$1" ] && [ ! -L "$root$1" ]; }

in_guest() { chroot "$root" "$@"; }

set_names() {
    echo "$name" | put /etc/hostname
    echo "$name" | put /etc/mailname
    printf '127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n%s %s\n' "${address:-127.0.1.1}" "$name" | put /etc/hosts
    # Give a clone its own machine id and ssh host keys, so that it is not mistaken for its template.
    ! has /etc/machine-id || tr -d - </proc/sys/kernel/random/uuid | put /etc/machine-id
    ! has /var/lib/dbus/machine-id || put /var/lib/dbus/machine-id <"$root/etc/machine-id"
    if has /etc/ssh/sshd_config; then
        in_guest sh -c 'rm -f /etc/ssh/ssh_host_*_key /etc/ssh/ssh_host_*_key.pub; ssh-keygen -A' >&2
    fi
}

set_network() {
    {
        printf 'source /etc/network/interfaces.d/*\n\nauto lo\niface lo inet loopback\n\nauto eth0\n'
        if [ -z "$address" ]; then
            echo 'iface eth0 inet dhcp'
        else
            printf 'iface eth0 inet static\n    address %s/%s\n' "$address" "$prefix"
            [ -z "$gateway" ] || echo "    gateway $gateway"
        fi
        # ifupdown's own option does not work with DHCP.
        [ -z "$mtu" ] || echo "    pre-up ip link set eth0 mtu $mtu"
    } | put /etc/network/interfaces
}

# without PATH PATTERN: writes the lines of the guest's file PATH that do not match PATTERN to $work/lines.
without() {
    : >"$work/lines"
    ! has "$1" || grep -Ev "$2" "$root$1" >"$work/lines" || [ $? = 1 ]
}

set_root() {
    without /etc/fstab '^# UNCONFIGURED|^[^#[:space:]]+[[:space:]]+/[[:space:]]'
    { echo "UUID=$uuid / $fs defaults 0 1" && cat "$work/lines"; } | put /etc/fstab
}

# With this policy and a bitmap, the guest takes a returned disk back into its mirror: see fivenines-paper(7).
set_mirror() {
    without /etc/mdadm/mdadm.conf '^(ARRAY|POLICY)'
    array_uuid=$(mdadm --detail --export "$array" | sed -n 's/^MD_UUID=//p')
    printf 'POLICY action=re-add\nARRAY /dev/md0 UUID=%s\n' "$array_uuid" | cat "$work/lines" - | put /etc/mdadm/mdadm.conf
}

# systemd finds the console by itself, but by default waits only 90 seconds for udev to report it. After a slower boot
# the guest would have no login prompt, so the timeout is switched off.
set_console() {
    ! has /lib/systemd/systemd ||
        printf '[Unit]\nJobRunningTimeoutSec=infinity\n' | put /etc/systemd/system/dev-hvc0.device.d/wait.conf
    has /etc/inittab || return 0
    without /etc/inittab 'getty.* (tty[0-9]|hvc0)'
    echo 'co:2345:respawn:/sbin/getty 38400 hvc0' | cat "$work/lines" - | put /etc/inittab
}

# Copies the kernel's modules from the host into the guest, because the guest boots a kernel that is stored on the host.
add_modules() {
    modules=/lib/modules/${kernel##*/vmlinuz-}
    [ -d "$modules" ] && ! in_guest test -d "$modules" || return 0
    say "copying $modules"
    # shellcheck disable=SC2016 # for that shell
    long sh -c 'tar -C "$1" -cf - . | chroot "$2" sh -c '\''mkdir -p "$0" && tar -C "$0" -xf -'\'' "$1"' sh "$modules" "$root"
}

# The menu for the host's GRUB. Debian's kernel packages keep these links up to date, so the guest needs no GRUB itself.
# A wait for a key would lengthen each failover. If the newest kernel cannot be loaded, GRUB takes the one before.
set_menu() {
    # GRUB quotes as the shell does.
    set -f
    # shellcheck disable=SC2086 # a list of arguments
    quote $extra
    set +f
    {
        printf 'set timeout=0\nset fallback=1\n'
        for age in '' .old; do
            printf 'menuentry vmlinuz%s {\n    linux /vmlinuz%s %s\n    initrd /initrd.img%s\n}\n' \
                "$age" "$age" "root=UUID=$uuid ro console=hvc0 net.ifnames=0 fsck.repair=yes$quoted" "$age"
        done
    } | put /boot/grub/grub.cfg
}

security_list=/etc/apt/sources.list.d/security.list

# debootstrap leaves out the archive from which Debian's mended packages and most new kernels come. Unstable has no such
# archive, and a template may name one already.
add_security_source() {
    has /usr/lib/os-release && grep -qx ID=debian "$root/usr/lib/os-release" || return 0
    ! grep -qsE '^[^#]*(-security|/updates|[[:space:]](sid|unstable)([[:space:]]|$))' \
        "$root"/etc/apt/sources.list "$root"/etc/apt/sources.list.d/*.list "$root"/etc/apt/sources.list.d/*.sources || return 0
    release=${suite:-$(sed -n 's/^VERSION_CODENAME=//p' "$root/usr/lib/os-release")}
    # The archive no longer has the releases before Debian 11.
    case $release in '' | jessie | stretch | buster) return 0 ;; esac
    echo "deb http://security.debian.org/debian-security $release-security main" | put "$security_list"
}

# guest_apt ARGUMENT...: runs the guest's apt-get. The namespaces give it a /proc, and end the daemons that packages start.
guest_apt() {
    long unshare --pid --fork --kill-child --mount-proc="$root/proc" chroot "$root" env DEBIAN_FRONTEND=noninteractive \
        apt-get -y -q -o Acquire::Retries=0 -o Acquire::http::Timeout=15 -o APT::Get::Upgrade-Allow-New=1 "$@" </dev/null >&2
}

# An archive that is out of reach costs only the updates, and not the guest.
install_security_updates() {
    say 'fetching security updates'
    if guest_apt update -o Dir::Etc::SourceList="$security_list" -o Dir::Etc::SourceParts=- -o APT::Get::List-Cleanup=0 \
        -o APT::Update::Error-Mode=any && guest_apt --download-only upgrade; then
        printf '#!/bin/sh\nexit 101\n' | put /usr/sbin/policy-rc.d
        chmod +x "$root/usr/sbin/policy-rc.d"
        guest_apt upgrade || die 'the security updates cannot be installed'
        rm "$root/usr/sbin/policy-rc.d"
    else
        say 'the security updates cannot be fetched now: in the guest, run apt-get update && apt-get dist-upgrade'
    fi
    rm -f "$root"/var/cache/apt/archives/*.deb
}

add_keys() {
    has /etc/ssh/sshd_config || say 'the guest lacks openssh-server, so --ssh-key has no effect yet'
    printf '%s\n' "$keys" | in_guest sh -c 'umask 077; mkdir -p /root/.ssh && { echo; cat; } >>/root/.ssh/authorized_keys'
}
