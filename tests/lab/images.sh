#!/bin/sh
# images.sh [STEP...]: guests with their own kernels, by the examples of domu-new(8). A cloud image goes through its whole life
# as a PVH guest. A smaller Linux moves, fails over and is restored as an HVM guest.
#
# The step `stays' keeps the lab up and prints a folder. With KEPT=FOLDER, further steps run in that lab.
# shellcheck disable=SC2016 # commands for the guest
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/restic.sh"
requires_root
requires ssh qemu-img mformat genisoimage
cloud=$("$top/tests/lab/image/extra" cloud)
kept=${KEPT:-$tmp} between_looks=3 domain=shop
LAB_DIR=$kept/lab
new_kernel=$(dpkg-deb -f "$cloud/kernel.deb" Package | sed s/linux-image-//)

a_lab() {
    tools=$("$top/tests/lab/image/extra" hvm)
    # A host that boots one of these guests answers late.
    TOKEN=${TOKEN:-15000}
    hosts_up 2 --mem 1536 --disk 64M --disk 2G
    cleanup clues
    "$LAB" net ip address add 192.0.2.254/24 dev public
    ssh-keygen -q -t ed25519 -N '' -f "$tmp/key"
    printf '#cloud-config\nwrite_files: [{path: /etc/greeting, content: hello}]\n' >"$tmp/shop.yaml"
    for host in node1 node2; do
        on $host 'tar -C / -x && modprobe tun && echo ::sysinit:/usr/sbin/modprobe tun >>/etc/inittab' <"$tools/tools.tar"
    done
    for file in "$cloud/debian.qcow2" "$tmp/key.pub" "$tmp/shop.yaml"; do "$LAB" push node1 "$file" /root/; done
    give_scripts node1 node2
    give_restic node1 node2
    a_kept_cluster 'xen-domctl receive' xen-keeper
    a_raid_group
}
stays() { echo "KEPT=$tmp" && read -r _; }

ask() { PATH=$lab_bin:$PATH CLUSTER_SOCKET=$kept/witness.sock "$@" </dev/null; }
# guest COMMAND: as root. The guest must keep its host key through everything but a new import.
guest() { if [ "$domain" = shop ]; then by_ssh "$@"; else by_shell "$@"; fi; }
by_shell() {
    echo "$* && echo done; exit" | "$LAB" net socat -t 120 - TCP:192.0.2.21:23,connect-timeout=20,shut-none >"$tmp/answer" &&
        grep -qx 'done' "$tmp/answer" && sed '$d' "$tmp/answer"
}
by_ssh() {
    "$LAB" net ssh -F none -i "$kept/key" -o BatchMode=yes -o ConnectTimeout=60 -o ServerAliveInterval=60 -o LogLevel=error \
        -o StrictHostKeyChecking=accept-new -o "UserKnownHostsFile=$kept/known" debian@192.0.2.20 "sudo sh -c '$*'"
}
answers() { wait_for 300 guest true </dev/null; }
this_boot() { guest cat /proc/sys/kernel/random/boot_id; }
# locate NAME: sets $here to the domain's host.
locate() {
    if ask xen-domctl explain "$1" 2>&1 | grep -q 'up: on node2'; then here=node2 other=node1; else here=node1 other=node2; fi
}
is_whole() { ask xen-domctl copies "$1" --json | jq -es 'length > 0 and all(.current)'; }

# example PAGE NAME [SED]: types it on $here and in the guest, with the sizes and the packages of the lab.
example() {
    example_of "$1" "$2" >"$tmp/example"
    sed -i "s/shop/$domain/g; ${3-}"'
        s/ 20G/ 288M/; s/ 2G/ 224M/; s/+10G/+32M/; s/ 60G/ 8M/; s/ 4G/ 64M/; s,linux-image-cloud-amd64,/root/kernel.deb,' "$tmp/example"
    while read -r prompt line; do
        echo "# $line"
        if [ "$prompt" = guest ]; then guest "$line"; else on "$here" "cd /root; $line"; fi </dev/null
    done <"$tmp/example"
}

# writes_data NAME: new bytes in the guest. has_data NAME: the guest's disk has them, and it runs the kernel of that time.
data='uname -r; dd if=/root/data iflag=direct bs=1M status=none | md5sum; md5sum </dev/xvdd'
writes_data() { guest "head -c 1048576 /dev/urandom >/root/data; sync; $data" >"$kept/$domain.$1"; }
has_data() {
    answers
    equal "the guest's kernel, data and seed" "$(guest "$data")" "$(cat "$kept/$domain.$1")"
}

imported() {
    here=node1
    rm -f "$kept/known"
    example domu-new.8 import
    answers
    equal 'the guest' "$(guest 'cat /sys/hypervisor/guest_type /etc/hostname /etc/greeting' | xargs)" 'PVH shop hello'
    [ "$(guest cat /sys/class/block/xvda1/size)" -gt $((280 << 11)) ] || fail 'the root has not grown'
    wait_for 60 guest systemctl is-active feed-xen-watchdog
    # It has done its work, and would take half of each further boot.
    guest touch /etc/cloud/cloud-init.disabled
    writes_data last
}

# pc: the next steps are about the HVM guest.
pc() { domain=pc; }
# The image does not tell whether the kernel can do PVH. It gets a seed, which it ignores.
imported_hvm() {
    "$LAB" push node2 "$cloud/small.qcow2" /root/
    on node2 "domu-new pc --image /root/small.qcow2 --memory 160 --ip 192.0.2.21 --no-enroll"
    # Under emulation the BIOS needs ten minutes to read a kernel by IDE, and one to clear the screen.
    on node2 'sed -i "s/stdvga/none/; s/vnc = 1/vnc = 0; hdtype = \"ahci\"/" /etc/xen/pc.cfg && xen-domctl enroll pc --prefer node2'
    answers
    equal 'its type' "$(guest cat /sys/hypervisor/guest_type)" HVM
    writes_data last
}

upgraded() {
    [ "$(guest uname -r)" != "$new_kernel" ] || fail 'the image has the new kernel already'
    guest 'cat >/root/kernel.deb' <"$cloud/kernel.deb"
    example domu-new.8 upgrade
    answers
    equal 'the kernel' "$(guest uname -r)" "$new_kernel"
}

grown() {
    wait_for 120 is_whole "$domain"
    blocks=$(guest stat -f -c %b /)
    example domu-new.8 grow
    [ "$(guest stat -f -c %b /)" -gt $((blocks + 7000)) ] || fail 'the file system has not grown'
}

snapshotted() {
    writes_data monday
    example domu-new.8 snapshot
    writes_data last
}

moved() {
    wait_for 120 is_whole "$domain"
    before=$(this_boot) to=$other
    example domu-new.8 move "s/node2/$to/"
    has_data last
    locate "$domain"
    equal 'its host and its boot' "$here $(this_boot)" "$to $before"
}

backed_up() {
    writes_data backup
    example domu-new.8 backup
}

failed_over() {
    wait_for 120 is_whole "$domain"
    writes_data last
    "$LAB" kill "$here"
    has_data last
    boots "$here"
    wait_for 120 all_joined
    wait_for 120 is_whole "$domain"
}

rolled_back() {
    example domu-new.8 rollback
    has_data monday
}

at_its_file() { if [ "$domain" = shop ]; then here=node1; else here=node2; fi; }
restored() {
    at_its_file
    example domu-new.8 restore
    has_data backup
}

removed() {
    at_its_file
    on "$here" "xen-domctl remove --force --volumes $domain"
    equal 'volumes' "$(on node1 'vg-tool lvs --noheadings -o lv_name')" ''
}

# The installer is a boot sector. It writes itself to the disk, with the number of the drive that it has booted from at byte 400.
installed() {
    here=node2
    mkdir "$tmp/cd"
    printf '\61\300\216\330\216\300\210\26\220\175\270\1\3\273\0\174\271\1\0\272\200\0\315\23\364\353\375' >"$tmp/cd/sector"
    truncate -s 510 "$tmp/cd/sector"
    printf '\125\252' >>"$tmp/cd/sector"
    genisoimage -quiet -no-emul-boot -b sector "$tmp/cd" | on node2 'cat >/root/installer.iso'
    example domu-new.8 iso >"$tmp/said"
    screen=$(sed -n 's/.*VNC on \([0-9.]*:[0-9]*\).*/\1/p' "$tmp/said")
    on node2 "netstat -ltn | grep -F ' $screen ' && socat -u TCP:$screen,readbytes=4 - | grep RFB"
    has_booted_from e0
    example domu-new.8 eject
    equal 'what differs from its file' "$(on node2 'xen-domctl show --json desk' | jq -c .differences)" '[]'
    wait_for 60 is_whole desk
    on node2 'xen-domctl migrate desk node1'
    here=node1
    on node1 'xen-domctl destroy desk && xen-domctl create desk'
    has_booted_from 80
    on node1 'xen-domctl remove --force --volumes desk'
}
has_booted_from() { await "$here" 120 "dd if=/dev/vg/desk count=1 iflag=direct | od -An -tx1 -j400 -N1 | grep $1"; }

# a_small_template: vg/small has Debian's kernel and ramdisk. Its init runs /typed, and prints the kernel's arguments.
a_small_template() {
    here=node2
    on node2 'set -e; vg-tool lvcreate -q -y -n small -L 48M vg /dev/vdc; mkfs.ext4 -q -b 4096 /dev/vg/small; mount /dev/vg/small /mnt; cd /mnt
        mkdir bin sbin boot dev proc sys run; cat >boot/vmlinuz; cp /boot/initrd.img-debian boot/initrd.img; ln -s boot/* .
        cp /usr/bin/busybox bin/; for name in sh test cat mkdir chmod grep mount sleep poweroff; do ln -s busybox bin/$name; done' \
        <"$("$top/tests/lab/image/extra" boot)/vmlinuz"
    on node2 'cat >/mnt/sbin/init; chmod +x /mnt/sbin/init; umount /mnt; vg-tool lvchange -an vg/small' <<'END'
#!/bin/sh
mount -o remount,rw /
printf '#!/bin/sh\nexec /bin/poweroff -f\n' >/sbin/poweroff
chmod +x /sbin/poweroff
sh /typed
mount -o remount,ro /
echo "booted with $(cat /proc/cmdline)"
while sleep 1000; do :; done
END
}
small="--from vg/small --memory 224 --extra '$guest_arguments' --no-enroll"
# has_booted NAME PATTERN: only GRUB gives a kernel the argument BOOT_IMAGE.
has_booted() { await node2 300 "grep -a 'booted with $2' /var/log/xen/console/guest-$1.log"; }

own_kernel() {
    on node2 "domu-new own --own-kernel $small && xen-domctl create own"
    has_booted own 'BOOT_IMAGE=/vmlinuz .* nowatchdog'
    on node2 'xen-domctl remove --force --volumes own'
}

# A guest with md and the host's kernel. The template has what apt would install.
converted() {
    here=node2
    example_of domu-new.8 own-kernel | sed -n 's/^guest.\(apt-get.*&& \)*//p' |
        on node2 "domu-new web $small --ramdisk /boot/initrd.img-debian --run 'cat >/typed'"
    on node2 'xen-domctl create web && xen-domctl enroll web'
    has_booted web root=
    example domu-new.8 own-kernel '/^guest/d'
    has_booted web BOOT_IMAGE=/vmlinuz
    on node2 'xen-domctl remove --force --volumes web'
}

[ -n "${KEPT-}" ] || a_lab
[ $# != 0 ] || set -- imported upgraded grown snapshotted moved backed_up failed_over rolled_back restored removed \
    pc imported_hvm moved backed_up failed_over restored removed installed a_small_template own_kernel converted
for step in "$@"; do
    began=$(date +%s)
    locate "$domain"
    "$step"
    echo "== $step, in $(($(date +%s) - began)) s"
done
