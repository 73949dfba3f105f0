#!/bin/sh
# The Debian packages, on a throwaway copy of this machine, which has Debian's aoetools and vblade. And scripts/install.
# shellcheck disable=SC2016 # commands for other shells
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
requires dpkg-deb lintian strip zsh fish /sbin/aoeping /usr/sbin/vblade
COMPRESSION=1 "$top/scripts/package" --built "$BIN" --out "$tmp/packages" >/dev/null
lintian --allow-root --fail-on error "$tmp"/packages/*.deb >"$tmp/lintian" 2>&1 || fail "$(grep -v ^W: "$tmp/lintian")"
mkdir "$tmp/layer" "$tmp/root"
mount -t tmpfs none "$tmp/layer"
cleanup "umount $tmp/layer"
mkdir "$tmp/layer/upper" "$tmp/layer/work"
mount -t overlay -o "lowerdir=/,upperdir=$tmp/layer/upper,workdir=$tmp/layer/work" none "$tmp/root" || skip 'needs overlayfs'
cleanup "umount -R $tmp/root"
mount -t tmpfs none "$tmp/root/run"
cp "$tmp"/packages/*.deb "$tmp/root/run/"
# Its /proc shows no process of this machine.
there() { unshare --pid --fork --mount-proc="$tmp/root/proc" chroot "$tmp/root" env -i PATH=/usr/sbin:/usr/bin sh -c "$1"; }
originals() { there 'cd /usr/sbin; cksum aoe-stat aoeping vblade vbladed; ls aoe* vblade*; dpkg-divert --list'; }
before=$(originals)

echo 'they install and upgrade beside aoetools and vblade'
for round in install upgrade; do
    there 'dpkg --force-depends -i /run/*.deb' >"$tmp/dpkg.log" 2>&1 || fail "$round: $(cat "$tmp/dpkg.log")"
done
there 'aoe-stat --help && aoeping -h; test /usr/sbin/vblade -ef /usr/sbin/aoe-vblade && xm help && domu-new --help' >/dev/null 2>&1
equal "apt's complaints" "$(there 'apt-config dump 2>&1' | grep -c 'boot-guard apt\|^[NWE]: ')" 1
equal "LVM2's names" "$(there 'realpath /usr/sbin/lvs /usr/lib/fivenines/lvm/lvs /usr/lib/fivenines/lvm/lvm' | xargs)" \
    '/usr/sbin/lvm /usr/sbin/vg-tool /usr/sbin/vg-tool'
equal "Debian's aoe-stat" "$(there 'cksum </sbin/aoe-stat.distrib')" "$(cksum </sbin/aoe-stat)"
equal 'units that are enabled' "$(there 'cd /etc/systemd/system; ls fivenines.target.wants multi-user.target.wants/fivenines*' | grep '[.][a-z]*$' | sed 's|.*/||' | xargs)" \
    'fivenines.target aoe-boot.service aoe-guard.service aoe-vblade.service cluster-join.service domu-backup.timer node-drain.service nvme-disks.service vg-extender.service vg-keeper.service xen-keeper.service xen-receive.service xen-scrub.timer xen-standby.service'
equal 'units that do not stop with the target' "$(grep -Lx PartOf=fivenines.target "$top"/scripts/dist/*.service "$top"/scripts/dist/*.timer)" ''
if command -v systemd-analyze >/dev/null; then
    equal "systemd's complaints" "$(there 'systemd-analyze verify --man=no /lib/systemd/system/fivenines.target 2>&1' | grep -E 'aoe-[bv]|cluster-|domu-|vg-|xen-[krs]|node-')" ''
    # The upgrade to Debian 13 brings this unit, and enables it.
    there 'printf "[Service]\nExecStart=/bin/true\n" >/run/unit; install -D -m 644 /run/unit /run/systemd/system/xendomains.service'
    starts='systemd-analyze condition --unit xendomains.service'
    there "$starts" 2>/dev/null || fail 'xendomains does not start on a host without a cluster'
    fails 1 there ": >/etc/cluster/cluster.conf; $starts"
    there 'rm -r /etc/cluster/cluster.conf /run/systemd/system'
fi
equal 'lines that are too long for init' "$(there 'grep -v "^#" /usr/share/fivenines/inittab' | awk 'length > 127')" ''
bash_completes() {
    bash -c '. "$0"; COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)); "_fivenines_$1"; echo "${COMPREPLY[*]}"' \
        "$tmp/root/usr/share/bash-completion/completions/$1" "$@"
}
# zsh completes only on a terminal, so a function stands in for its compadd.
zsh_completes() {
    zsh -fc 'file=$1; shift; words=("$@") CURRENT=$# PREFIX=$@[-1]; compadd() { shift; print -r -- ${(M)@:#$PREFIX*} }; . $file' \
        zsh "$tmp/root/usr/share/zsh/vendor-completions/_$1" "$@"
}
fish_completes() {
    HOME=$tmp fish -c 'source $argv[1]; complete -C "$argv[2]"' -- "$tmp/root/usr/share/fish/vendor_completions.d/$1.fish" "$*" | cut -f 1
}
printf '#!/bin/sh\njq -nc %s\n' "'{name: (\"web\", \"w\$(false)\")}'" | install -D /dev/stdin "$tmp/names/xen-domctl"
printf '#!/bin/sh\njq -nc %s\n' "'{name: \"node2\"}'" | install /dev/stdin "$tmp/names/cluster-stat"
offered() { (PATH=$tmp/names:$PATH && cd "$tmp/names" && "${shell}_completes" "$@"); }
for shell in bash zsh fish; do
    equal "guests and hosts in $shell" "$(offered xen-domctl stop w), $(offered xen-domctl migrate web no), $(offered domu-backup we)" 'web, node2, web'
    equal "another verb's option in $shell" "$(offered xen-domctl --volu)$(offered xen-domctl stop --volu), $(offered xen-domctl remove --volu)" ', --volumes'
    equal "completions of $shell" "$(${shell}_completes xen-domctl mig), $(${shell}_completes vg-tool lvcreate --mirrorl)" 'migrate, --mirrorlog'
    equal "a script's completions" "$(${shell}_completes domu-new --own)" --own-kernel
    equal "those of another name of a program" "$(${shell}_completes node-drain --en)" --end
done

echo 'they are not removed under a running domain or target, and leave what was there before'
remove='dpkg --force-depends --purge fivenines-xen fivenines-vg fivenines-cluster fivenines-aoe'
fails 1 there "mkdir /run/xen-domctl; : >/run/xen-domctl/web.cfg; $remove"
grep -q 'guests may need this host' "$tmp/err" || fail "$(cat "$tmp/err")"
there 'rm /run/xen-domctl/web.cfg; truncate -s 1M /run/disk'
# The target runs until the shell ends.
exports='mkfifo /run/ready; vblade --ready-fd 3 0 0 eth1 /run/disk 3>/run/ready & read -r _ </run/ready; rm /run/ready'
netns target
netns client
veth target client
fails 1 nsenter --net="/run/netns/$(ns target)" unshare --pid --fork --mount-proc="$tmp/root/proc" chroot "$tmp/root" sh -c "$exports; $remove"
grep -q 'guests may need this host' "$tmp/err" || fail "$(cat "$tmp/err")"
there "xm help >/dev/null && $remove" >"$tmp/dpkg.log" 2>&1 || fail "$(cat "$tmp/dpkg.log")"
equal 'programs and diversions' "$(originals)" "$before"
equal 'what is left' "$(there 'ls -d /etc/cluster /etc/systemd/system/*/fivenines* /etc/systemd/system/fivenines*/* /usr/*/fivenines /etc/apt/*/*fivenines* /etc/dpkg/*/fivenines /etc/kernel/*/*fivenines /var/lib/xen-keeper/apt.conf 2>/dev/null' || :)" ''

echo 'their folder is a source for apt, signed as the manual says'
requires gpg
mkdir -m 700 "$tmp/gnupg"
mkdir -p "$tmp/apt/lists/partial" "$tmp/fetched"
export GNUPGHOME="$tmp/gnupg"
cleanup 'gpgconf --kill gpg-agent'
gpg -q --batch --passphrase '' --quick-generate-key admin@example.com
# The folder and the hosts' files are in $tmp.
example_edits="s,/srv/fivenines,$tmp/packages,g; s,/etc/apt/[a-z.]*,$tmp/apt,g"
example rolling-upgrade.8 sign
example rolling-upgrade.8 source
apt_get() {
    apt-get -o Dir::Etc::SourceList="$tmp/apt/fivenines.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$tmp/apt/lists" \
        -o Dir::Cache="$tmp/apt" -o APT::Sandbox::User=root -o APT::Update::Error-Mode=any "$@"
}
apt_get update
(cd "$tmp/fetched" && apt_get download fivenines-xen)
cmp "$tmp"/fetched/*.deb "$tmp"/packages/fivenines-xen_*.deb
COMPRESSION=1 fails 0 "$top/scripts/package" --built "$BIN" --out "$tmp/packages"
grep -q 'sign it again' "$tmp/err" || fail "$(cat "$tmp/err")"
fails 100 apt_get update

echo 'scripts/install takes back all that it has installed'
"$top/scripts/install" DESTDIR="$tmp/layer/plain" PREFIX=/opt/x BUILT="$BIN" PARTS='cluster vg'
grep -q '^ExecStart=/opt/x/sbin/vg-keeper$' "$tmp/layer/plain/lib/systemd/system/vg-keeper.service"
"$top/scripts/install" DESTDIR="$tmp/layer/plain" PREFIX=/opt/x uninstall
equal 'files' "$(find "$tmp/layer/plain" ! -type d)" ''
