#!/bin/sh
# With Debian's xl and qemu: a screen without a password is on no port, at a start and after a migration, and xl runs pygrub
# as another user, also at a reboot.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
requires_root
tools=$("$top/tests/lab/image/extra" hvm)
hosts_up 2 --mem 1536
clues() { for host in node1 node2; do on $host 'xl list; tail -n 20 /run/receive.log /run/pygrub.log /var/log/xen/*.log' || :; done; }
cleanup '[ "$status" = 0 ] || clues'
give_programs node1 node2
a_cluster node1 node2
for host in node1 node2; do
    on $host 'tar -C / -x' <"$tools/tools.tar"
    on $host 'echo xen-qemuuser-shared:x:900:900::/:/bin/false >>/etc/passwd'
    daemon $host receive xen-domctl receive
done
ports() { on "$1" 'ss -Hltn | grep -c ":59[0-9][0-9] " || :'; }
is_private() {
    equal "ports for VNC on $1" "$(ports "$1")" 0
    on "$1" 'socat -u UNIX:/run/xen-domctl/desk.vnc,readbytes=4 - | grep RFB'
}

echo 'a start'
on node1 'cat >/etc/xen/desk.cfg' <<'END'
name = "desk"
type = "hvm"
memory = 64
vga = "stdvga"
vnclisten = "127.0.0.1"
END
on node1 'xen-domctl create desk'
is_private node1
on node1 'xen-domctl destroy desk'

echo 'a guest arrives that was started with a port, as version 0.6.0 did it'
on node1 'cat >/run/former-xl; chmod +x /run/former-xl; XL=/run/former-xl xen-domctl create desk' <<'END'
#!/bin/sh
[ "$1" != create ] || exec xl create /run/xen-domctl/desk.cfg
exec xl "$@"
END
equal 'ports for VNC' "$(ports node1)" 1
on node1 'xen-domctl migrate desk node2'
is_private node2
on node2 'xen-domctl destroy desk'

# These hosts have no Python. The stand-in notes the user that xl names, and the owner of the disk.
echo pygrub
on node1 'cd "$(dirname "$(readlink -f /usr/sbin/xl)")"; cat >pygrub; chmod +x pygrub' <<'END'
#!/bin/sh
for word; do
    case $word in --output=*) output=${word#*=} ;; --runas=*) user=${word#*=} ;; esac
done
echo "$user $(stat -L -c %u "$word")" >>/run/pygrub.log
cp /boot/vmlinuz-xenU /run/kernel
printf 'kernel /run/kernel\0args console=hvc0 panic=1\0\0' >"$output"
END
on node1 'vg-tool vgcreate vg /dev/vdc && vg-tool lvcreate -an -Zn -n old -L 4M vg && cat >/etc/xen/old.cfg && xen-domctl create old' <<'END'
name = "old"
bootloader = "pygrub"
bootloader_restrict = 1
memory = 128
disk = [ "phy:vg/old,xvda,w" ]
on_crash = "restart"
END
# Its kernel finds no root file system, and so reboots.
await node1 60 '[ "$(wc -l </run/pygrub.log)" -ge 2 ]'
equal 'the user and the owner at both boots' "$(on node1 'head -n 2 /run/pygrub.log' | xargs)" '900 900 900 900'
