#!/bin/sh
# A stock Xen host with lvm2 and two guests of xen-tools moves in, by the guide's lines. It gets a second host on LUKS and a witness,
# and loses its power. Then the guests move out, to plain xl and lvm2 on the second host.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
setup
old_guests
packages old_guests
move_in packages
new_guest move_in
second_host move_in
power_cut second_host
move_out power_cut
page power_cut
END
. "$top/tests/lib/stock-hosts.sh"
. "$top/tests/lib/browser.sh"
example_edits=s/sdb/vdb/

address_of() { if [ "$1" = web ]; then echo 192.0.2.11; else echo 192.0.2.12; fi; }
in_guest() { echo "$2; exit" | "$LAB" net timeout 30 busybox nc "$(address_of "$1")" 23; }
has_booted() { in_guest "$1" 'wc -l </boots' | grep .; }
# both_run BOOTS: they have booted so often, use their swap, and have their files.
both_run() {
    for guest in web mail; do
        wait_for 200 has_booted $guest
        equal "$guest" "$(in_guest $guest 'wc -l </boots; grep -c xvda1 /proc/swaps; cat /notes; cksum </data' | xargs)" "$1 1 $(xargs <"$tmp/$guest")"
    done
}
# note WORD: both guests flush it.
note() {
    for guest in web mail; do in_guest $guest "echo $1 >>/notes; head -c 1048576 /dev/urandom >>/data; sync; cat /notes; cksum </data" >"$tmp/$guest"; done
}
hosts_of_guests() { on "$1" 'xen-domctl list --cluster --json' | jq -r '"\(.name):\(.host)"' | sort | xargs; }

setup() {
    requires_root
    requires busybox
    stock_hosts_up "$("$top/tests/lab/image/old-host")" 1600M
}

# debootstrap is too slow under emulation. So the system is busybox, with the host's kernel, and the menu that xen-tools writes.
old_guests() {
    on node1 'cat >/root/make-guests; sh -e /root/make-guests </dev/null' <<'END'
vgcreate vg0 /dev/vdb
mkdir -p /usr/share/xen-tools/busybox.d /run/system
ln -s ../common/90-make-fstab /usr/share/xen-tools/busybox.d/
cd /run/system
mkdir -p bin sbin etc/ssh proc sys dev run boot/grub
cp /usr/bin/busybox bin/
for name in bin/sh bin/ls bin/cp sbin/init sbin/poweroff; do ln -s /bin/busybox $name; done
printf '%s\n' '::sysinit:/bin/sh /etc/rc' '::respawn:/bin/busybox nc -ll -p 23 -e /bin/sh' '::shutdown:/bin/busybox umount -a -r' >etc/inittab
creates() {
    name=$1 address=$2
    shift 2
    echo "mount -o remount,rw /; swapon -a; echo >>/boots; sync; card=\$(ls /sys/class/net | grep -v lo)
        ip link set \$card up; ip address add $address/24 dev \$card" >etc/rc
    xen-create-image --hostname "$name" --lvm vg0 --swap 8M --memory 256M --ip "$address" --bridge xenbr0 --dist busybox --genpass 0 \
        --install-method copy --install-source /run/system "$@" >/dev/null 2>&1 || { cat "/var/log/xen-tools/$name.log"; exit 1; }
    xl create "/etc/xen/$name.cfg"
}
creates web 192.0.2.11 --size 32M
kernel=$(uname -r)
cp "/boot/vmlinuz-$kernel" "/boot/initrd.img-$kernel" boot/
printf '%s\n' 'default 0' 'timeout 2' 'title Debian' 'root (hd0,0)' "kernel /boot/vmlinuz-$kernel root=/dev/xvda2 ro" \
    "initrd /boot/initrd.img-$kernel" >boot/grub/menu.lst
creates mail 192.0.2.12 --size 96M --pygrub
rm -r /run/system
END
    on node1 'grep ^kernel /etc/xen/web.cfg; grep "^bootloader.*pygrub" /etc/xen/mail.cfg; grep ^on_crash /etc/xen/*.cfg'
    for guest in web mail; do wait_for 200 has_booted $guest; done
    note before
    both_run 1
}

packages() { installs_packages; }

places() { on node1 'vg-tool lvs --nolocking --noheadings -o lv_name,lv_uuid,seg_pe_ranges vg0'; }
written() { on node1 'awk "{ print int(\$7 / 2) }" /sys/block/vdb/stat'; }
move_in() {
    before=$(places)
    example fivenines-guide.7 move-in '/create/!d; s/--write//' >"$tmp/said"
    grep 'Before --write: node1 runs guests' "$tmp/said" || fail "$(cat "$tmp/said")"
    both_run 1
    # As for an older guest. The other one becomes PVH.
    on node1 "echo \"type = 'pv'\" >>/etc/xen/web.cfg"
    amount=$(written) began=$(date +%s)
    example fivenines-guide.7 move-in
    allows_for_emulation
    both_run 2
    amount=$(($(written) - amount))
    echo "    the guests are back after $(($(date +%s) - began)) s, and $amount KiB were written"
    [ "$amount" -lt 4096 ] || fail 'data was copied'
    equal 'the volumes' "$(places)" "$before"
    on node1 'grep -a "kernel on Xen PVH" /var/log/xen/console/guest-mail.log' || fail 'as PVH, the guest of pygrub has no console'
    equal 'the findings' "$(on node1 'cluster-stat --check --json || :' | jq -r '(.findings + .notices)[].cause' | xargs)" 'one-host no-backups'
    note alone
}

# On one host. Its file needs nothing of ours. tsc_mode is for the emulator: see the lab's README.
new_guest() {
    types node1 'xen-domctl snapshot web first; domu-backup mail /var/tmp/mail; domu-restore --check /var/tmp/mail; rm /var/tmp/mail'
    types node1 'xen-domctl snapshot --remove web first'
    types node1 'xen-domctl stop mail; domu-new shop --size 1G --memory 256 --ip 192.0.2.10/24 --no-enroll
        vg-tool lvchange -aey vg0/shop; xl create /etc/xen/shop.cfg tsc_mode=\"native\"'
    wait_for 400 "$LAB" net ping -c 1 -W 5 192.0.2.10
    types node1 'xl destroy shop; vg-tool lvremove -y vg0/shop; rm /etc/xen/shop.cfg'
    await node1 60 'xen-domctl start mail'
    wait_for 200 has_booted mail
    # The later steps count the same boots with and without this one.
    in_guest mail 'sed -i 1d /boots; sync'
}

second_host() {
    on node2 'echo secret >/root/key'
    example --on node2 fivenines-guide.7 luks 's/^cryptsetup/& -q --key-file \/root\/key/; s/luksFormat/& --pbkdf pbkdf2 --pbkdf-force-iterations 1000/'
    on node2 'echo data /dev/vdb /root/key >>/etc/crypttab; sync'
    example fivenines-guide.7 second-host s,/dev/sdb,/dev/mapper/data,
    wait_for 300 is_well node1
    equal 'the copies in sync' "$(on node1 'xen-domctl copies --json' | jq .current | uniq -c | xargs)" '8 true'
    legs_in_sync_are_equal
    both_run 2
    equal 'their hosts' "$(hosts_of_guests node1)" 'mail:node1 web:node1'
    note mirrored
}

power_cut() {
    "$LAB" kill node1
    both_run 3
    equal 'their hosts' "$(hosts_of_guests node2)" 'mail:node2 web:node2'
    equal 'their types' "$(on node2 'xl list -l mail; xl list -l web' | jq -r '.[].config.c_info.type' | xargs)" 'pvh pv'
    note moved
    on node2 'cluster-stat --html -' >"$tmp/page.html"
}

move_out() {
    example --on node2 fivenines-guide.7 out-stop
    example --on node2 fivenines-guide.7 out-group
    example --on node2 fivenines-guide.7 out-purge
    types node2 'xl create /etc/xen/out/mail.cfg'
    both_run 4
    equal 'what is left' "$(on node2 'find /etc /usr /var -xdev -iname "*fivenines*" ! -path "/var/lib/dpkg/*" ! -path "/var/cache/*"; dpkg-divert --list "fivenines*"
        ls /sys/kernel/config/nvmet/subsystems; dmsetup ls --target multipath | grep -v ^No || :')" /etc/network/interfaces.d/fivenines
    types node2 'vgck vg0; lvcreate -n more -L 4M vg0; mkdir -p /etc/xen/auto; ln -s /etc/xen/out/* /etc/xen/auto; xl shutdown -a -w; sync'
    echo 'after a boot, Debian alone starts them'
    "$LAB" kill node3
    on node2 poweroff || :
    "$LAB" wait node2 off --timeout 600
    "$LAB" start node2
    both_run 5
    equal 'failed units, and tables of nftables' "$(on node2 'systemctl --failed --no-legend; nft list tables')" ''
    # No cluster is left that could be asked for its mirrors.
    last_check=true
}

# man/status-page.png is a copy of target/status-page/1100.png.
page() {
    requires chromium
    pictures=$top/target/status-page
    mkdir -p "$pictures"
    cp "$tmp/page.html" "$pictures"
    equal 'guests that have moved' "$(grep -c 'on node2: has started after the loss of its host' "$pictures/page.html")" 2
    grep -q '>1 thing to look at<' "$pictures/page.html" || fail "$(grep -A 9 'To look at' "$pictures/page.html")"
    ! grep 'incarnation\|[0-9] %' "$pictures/page.html" || fail 'the page has words or figures that say nothing'
    photographs "$pictures/page.html" 390
    photographs "$pictures/page.html" 1100 1212
}

run_steps
