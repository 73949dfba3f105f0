#!/bin/sh
# No command destroys the data of a guest with --protect, and the refusal's advice opens the way.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
mebibytes=1
a_domain db vg/db
cp vg/vg/db old
domu-backup db file
xen-domctl snapshot db early
xen-domctl enroll db --protect --best-effort
vg-tool lvcreate -an -n db_xvdb -L 1m vg
xen-domctl set db --add-disk phy:/dev/mapper/vg-db_xvdb,xvdb,w
xen-domctl create db
writes vg/db && cp vg/vg/db today
is_refused() {
    fails 1 "$@"
    says 'is protected from'
    cmp today vg/vg/db
    xen-domctl show --file db | grep -q db_xvdb || fail "$*: the disk is gone"
}
is_refused xen-domctl set db --remove-disk xvdb
grep -q xvdb xl/devices-* || fail 'the guest has lost its disk'
is_refused xen-domctl enroll /etc/xen/db.cfg
is_refused xen-domctl heal --overwrite vg/db db
xen-domctl set db --remove-disk xvdc
xen-domctl shutdown db
is_refused xen-domctl create --accept-stale lost db
is_refused xen-domctl remove --force --volumes db
is_refused xen-domctl rollback db early
is_refused domu-restore --in-place file db
domu-restore file beside

echo 'the advice works even if the guest could not be enrolled now'
sed -n 's/.*: first type //p' err >advice
edit xen/domain/db 'del(.best_effort)'
fails 1 xen-domctl set db --class 2
sh -e advice

echo 'a disk that the backup lacks is named'
fails 0 domu-restore --in-place file db
says 'vg/db_xvdb is not in the backup'
cmp old vg/vg/db
xen-domctl set db --protect --best-effort
xen-domctl set db --reset protect --remove-disk xvdb
