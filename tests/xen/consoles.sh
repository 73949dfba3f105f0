#!/bin/sh
# What xl is given, so that only root reaches a screen without a password, and pygrub runs without root. tests/lab/consoles.sh
# has the real xl and qemu.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
sshd=${XDG_CACHE_HOME:-$HOME/.cache}/fivenines/servers/sbin/sshd
requires losetup socat ssh ssh-keygen "$sshd"
. "$top/tests/lib/xen-hosts.sh"
cd "$tmp"
mkdir bin
cat >bin/xl <<END
#!/bin/sh
[ "\$1" != create ] || { cat "\$2"; env | grep -E '^(LIBXL|PYGRUB)'; } >"$tmp/given"
[ "\$*" != 'info xen_minor' ] || exec cat "$tmp/minor"
exec "$top/tests/lib/mocks/xl" "\$@"
END
# shellcheck disable=SC2016 # for that script
printf '#!/bin/sh\nexec socat -u "TCP:${1%%%%::*}:${1##*::}" -\n' >bin/vncviewer
chmod +x bin/*
echo 20 >minor
domctl() { at a env XL="$tmp/bin/xl" xen-domctl "$@"; }
is_given() { grep -qxF -- "$1" given || fail "xl is not given $1: $(cat given)"; }

echo 'a screen without a password'
guest desk 'type = "hvm"; vnclisten = "127.0.0.1"' phy:/dev/vg/spare,xvda,w
domctl create desk.cfg
socket=$(readlink a/run/desk.vnc)
is_given "vnclisten = \"unix:$socket\""
is_given 'vncunused = 0'
equal "the socket's folder" "$(stat -c '%U %a' "${socket%/*}")" 'root 700'
grep -qx 'vnclisten = "127.0.0.1"' a/run/desk.cfg || fail 'its note differs from its file'

echo "the manual's way to it"
start screen.log socat "UNIX-LISTEN:$socket,fork" 'SYSTEM:echo RFB'
wait_for 10 test -S "$socket"
{ grep -v '^xen-qemuuser-shared:' /etc/passwd && echo sshd:x:65532:65534::/:/bin/false; } >passwd
mount --bind passwd /etc/passwd
mount_point /run/sshd
ssh-keygen -q -t ed25519 -N '' -f key.ssh
cat >ssh.conf <<END
ProxyCommand $sshd -i -f /dev/null -h $tmp/key.ssh -o AuthorizedKeysFile=$tmp/key.ssh.pub -o StrictModes=no
IdentityFile $tmp/key.ssh
UserKnownHostsFile $tmp/known
StrictHostKeyChecking no
END
# The tunnel stays for as long as its viewer does.
example --print xen-domain.cfg.5 vnc "s,/run/xen-domctl,$tmp/a/run,; s,^\\\$ ,,; s,^ssh,& -F $tmp/ssh.conf,; s/sleep 60/sleep 2/" >recipe
equal 'what the viewer gets' "$(in_ns a env PATH="$tmp/bin:$PATH" sh -e recipe)" RFB
equal "the viewer's socket" "$(VNCVIEWER='echo' domctl vncviewer desk)" "$tmp/a/run/desk.vnc"
domctl rename desk office
equal 'its socket after a rename' "$(readlink a/run/*.vnc)" "$socket"
[ -S a/run/office.vnc ] || fail 'its link has the former name'
domctl destroy office

echo 'a screen with a password'
guest desk 'type = "hvm"; vncpasswd = "secret"' phy:/dev/vg/spare,xvda,w
domctl create desk.cfg
! grep vnclisten given || fail 'it has left its port'
domctl destroy desk

echo 'pygrub on a host without its user'
truncate -s 1M image
loop=$(losetup -f --show image) || skip 'needs a free loop device'
cleanup "losetup -d $loop"
cp -a "$loop" disk
guest old 'bootloader = "pygrub"' "phy:$tmp/disk,xvda,w"
fails 0 domctl create old.cfg
says 'as root: this host lacks its user'
! grep LIBXL given || fail 'xl would fail'
domctl destroy old

echo 'with its user'
echo xen-qemuuser-shared:x:65531:65531::/:/bin/false >>passwd
domctl create old.cfg
is_given LIBXL_BOOTLOADER_RESTRICT=1
is_given PYGRUB_MAX_FILE_SIZE_MB=1024
equal "the disk's owner" "$(stat -c %u disk)" 65531
domctl destroy old

echo 'on a Xen that would then boot no large ramdisk'
echo 17 >minor
fails 0 domctl create old.cfg
says 'as root: .* 128 MiB'
! grep LIBXL given || fail 'the guest might not boot'
domctl destroy old
echo 'bootloader_restrict = 1' >>old.cfg
domctl create old.cfg
is_given LIBXL_BOOTLOADER_RESTRICT=1
! grep PYGRUB given || fail 'that pygrub would crash'
domctl destroy old
echo 20 >minor

echo 'with a file that this user cannot read'
chmod 600 image
guest old 'bootloader = "pygrub"' "file:$tmp/image,xvda,w"
fails 0 domctl create old.cfg
says 'as root: .* cannot read it'
! grep LIBXL given || fail 'pygrub would fail'
