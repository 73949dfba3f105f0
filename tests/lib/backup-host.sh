# Sourced after base.sh and private_mounts: a cluster of one host with real restic, whose volumes are files. The test runs
# in $tmp, with a /dev, an /etc and a /var/lib/domu-backup of its own. $RESTIC names another version of restic.
# shellcheck shell=sh disable=SC2154 # tmp, top and pid are base.sh's
requires ip jq restic
(: <>/dev/fuse) 2>/dev/null || skip 'needs FUSE'
. "$top/tests/lib/domu.sh"
cd "$tmp" || exit
mkdir dev lib vg xl
mount -t tmpfs none dev
cp -a /dev/fd /dev/full /dev/fuse /dev/null /dev/std* /dev/tty /dev/urandom /dev/zero dev/
mkdir dev/pts
mount -t devpts none dev/pts
ln -s pts/ptmx dev/
mount --move dev /dev
mkdir /dev/etc /dev/work
mount -t overlay -o lowerdir=/etc,upperdir=/dev/etc,workdir=/dev/work none /etc
rm -rf /etc/xen /etc/cluster /etc/default/domu-backup
mkdir /etc/xen /etc/cluster
mount --bind lib /var/lib
ln -s "$top/tests/lib/mocks/vg-files" sbin/vg-tool
real_restic=${RESTIC:-$(command -v restic)}
# The shell runs $BEFORE_RESTIC with restic's arguments, and $DAY is the date of a new backup.
cat >sbin/restic <<END
#!/bin/sh
eval "\${BEFORE_RESTIC-}"
[ "\$1\${DAY:+ then}" != 'backup then' ] || set -- "\$@" --time "\$DAY \$(date +%T)"
exec '$real_restic' "\$@"
END
chmod +x sbin/restic
export CLUSTER_SOCKET="$tmp/join.sock" XEN_DOMCTL_RUN="$tmp/run" XL="$top/tests/lib/mocks/xl" XL_STATE="$tmp/xl" \
    XEN_KEEPER_STATE="$tmp/lib" VG_STATE="$tmp/vg" VG_KEEPER_LOCK="$tmp/vg-keeper.lock" RESTIC_CACHE_DIR="$tmp/cache"
# It is about noon, so no night begins during the test.
TZ=NOON$(($(date -u +%-H) - 12))
export TZ
: >vmlinuz
(umask 077 && head -c 64 /dev/urandom >/etc/cluster/cluster.key)
echo '<cluster name="xen" config_version="1">
<clusternodes><clusternode name="127.0.0.1" nodeid="1"/></clusternodes></cluster>' >/etc/cluster/cluster.conf
# shellcheck disable=SC2016 # for that shell
start join.log unshare --net sh -c 'ip link set lo up; exec cluster-join --node 127.0.0.1 --state "$PWD/state" --socket "$CLUSTER_SOCKET" --leftovers none'
wait_for 20 clvm-lock --nonblock first -- true

says() { grep -qF -- "$1" err || fail "not said: $1: $(cat err)"; }
repository() { RESTIC_PASSWORD=secret "$real_restic" -r "$tmp/repository" "$@"; }
# settings LINE...
# shellcheck disable=SC2120
settings() { printf '%s\n' "RESTIC_REPOSITORY=$tmp/repository" RESTIC_PASSWORD=secret "$@" >/etc/default/domu-backup; }
# The golden repository has a nightly backup of version 0.3.0: the guest `old' of a cluster `xen'.
a_repository() { mkdir -p repository && tar -C repository -xf "$top/tests/golden/domu/restic-0.3.0.tar.gz" && settings; }

# writes VG/LV [MIB]: new data at that place.
writes() { dd if=/dev/urandom of="vg/$1" bs=1M seek="${2:-0}" count=1 iflag=fullblock conv=notrunc status=none; }
# a_domain NAME VG/LV...: with raid1 volumes of $mebibytes MiB.
a_domain() {
    name=$1 disks='' number=0
    shift
    for volume in "$@"; do
        mkdir -p "vg/${volume%/*}"
        vg-tool lvcreate -an --type raid1 -n "${volume#*/}" -L "${mebibytes:-3}m" "${volume%/*}"
        writes "$volume"
        disks="$disks'phy:/dev/mapper/$(echo "$volume" | sed 's/-/--/g; s,/,-,'),xvda$((number += 1)),w', "
    done
    printf 'name = "%s"\nkernel = "%s"\nmemory = 64\ndisk = [ %s]\n' "$name" "$tmp/vmlinuz" "$disks" >"/etc/xen/$name.cfg"
}
a_guest() { a_domain "$@" && xen-domctl create "$1" >/dev/null; }

key() { cluster-stat keys "$1" | head -n 1 | cut -f 4; }
# edit KEY FILTER
edit() {
    { key "$1" | grep . || echo '{}'; } | jq -c --arg key "$1" "{id: 1, op: \"put\", \$key, value: ($2) | tojson}" |
        python3 -IS -c 'import os, socket
link = socket.socket(socket.AF_UNIX)
link.connect(os.environ["CLUSTER_SOCKET"])
link.sendall(input().encode() + b"\n")
print(link.makefile().readline())' | grep -q '"ok"'
}
# night NAME...: a nightly run for which these guests are due.
night() {
    for name in "$@"; do edit "xen/backups/$name" 'del(.nightly)'; done
    domu-backup --all
}
# days NAME: the days of the month of its backups.
days() { domu-restore --list "$1" | cut -c 9-10 | xargs; }
volumes() { vg-tool lvs -o lv_full_name | xargs; }
# is_linear VG/LV: the legs of these raid1 volumes cannot be compared, so a restore in place writes all of them.
is_linear() { sed -i s/raid1/linear/ "vg/$1.json"; }
# over_sftp MILLISECONDS: the repository is reached with this round trip. The file `fetched' gets a line for each answer's bytes.
over_sftp() {
    requires /usr/lib/openssh/sftp-server
    ln -sf "$top/tests/lib/mocks/far-ssh" sbin/ssh
    export RESTIC_REPOSITORY="sftp:far:$tmp/repository" RESTIC_PASSWORD=secret ROUND_TRIP="$1" FETCHED="$tmp/fetched"
}
# fetched: the MiB since the last call.
fetched() { awk '{ sum += $1 } END { print int(sum / 1048576) }' fetched && : >fetched; }
# spoil FILE OFFSET: six bytes rot.
spoil() { printf rotten | dd of="$1" bs=1 seek="$2" conv=notrunc status=none; }
