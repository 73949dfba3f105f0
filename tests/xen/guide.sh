#!/bin/sh
# The guide's short tasks on volumes that are files, and each cron line of the manual in the environment of cron.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/backup-host.sh"
requires qemu-img
example_edits='s/10G/4M/; /^guest/d; s/192.0.2.10/127.0.0.1/'
export XL_LOGS="$tmp" XEN_KEEPER_RUN="$tmp/keeper" DPKG_ADMINDIR="$tmp/no-packages"
a_guest web vg/web
start keeper.log unshare --net env PATH="$PATH:$top/tests/lib/mocks" xen-keeper
has_reported() { key xen/host/ | grep room; }
wait_for 20 has_reported
xen-domctl enroll --best-effort web

echo 'a new disk is undone if the guest cannot have it, and is made once'
: >xl/fail-block-attach
fails 2 xen-domctl set web --new-disk xvdb=4m
rm xl/fail-block-attach
fails 1 xen-domctl set web --new-disk xvda1=4m
fails 2 xen-domctl set web --new-disk xvdb=4
for vdev in xvdB xvdb0 xvda; do
    fails 1 xen-domctl set web --new-disk $vdev=4m
    grep "named .$vdev'\|both xvda1 and $vdev" "$tmp/err"
    fails 1 xen-domctl set web --add-disk "phy:/dev/null,$vdev,r"
    grep "named .$vdev'\|both xvda1 and $vdev" "$tmp/err"
done
equal volumes "$(volumes)" vg/web
# While such a volume is active, its path leads to a file, which no domain may be enrolled with.
for _ in 1 2; do
    example fivenines-guide.7 add-disk
    vg-tool lvchange -an vg/web_xvdb
done
equal 'the volume' "$(jq -c '[.segtype, .lv_size, .lv_tags]' vg/vg/web_xvdb.json)" '["raid1",4194304,""]'
grep 'disk xvdb .*web_xvdb' xl/devices-*
xen-domctl set web --remove-disk xvdb
example fivenines-guide.7 memory
equal memory "$(cat xl/size-web)" 1024
xen-domctl set web --add-vif bridge=lo
example fivenines-guide.7 limit
xen-domctl show web >shown
for setting in 'disk-rate 50m' 'disk-iops 500'; do grep -e "--$setting" shown; done
xen-domctl show --file web >shown
grep 'rate=100Mb/s' shown
grep '^cap = 50' shown
xen-domctl set web --reset disk-rate,disk-iops rate= cap=
! { xen-domctl show web && xen-domctl show --file web; } | grep -e --disk- -e rate= -e '^cap' || fail 'a limit has stayed'
example fivenines-guide.7 clone
cmp vg/vg/web vg/vg/web2
equal files "$(find /etc/xen -type f | sort | xargs)" '/etc/xen/web.cfg /etc/xen/web2.cfg'

echo cron
a_repository
mount_point /run/aoe-vblade
mount -t tmpfs none /run/aoe-vblade
truncate -s 1M exported
start target.log unshare --net sh -c 'ip link add eth1 up type veth && exec aoe-vblade --control /run/aoe-vblade/0.sock 0 0 eth1 exported'
wait_for 10 aoe-stat --target
mkdir installed
ln -s "$tmp"/sbin/* "$XL" installed/
for program in aoe-stat cluster-stat clvm-lock xen-domctl; do ln -sf "$BIN/$program" installed/; done
as_cron() {
    # shellcheck disable=SC2016 # for that shell
    unshare -m sh -c 'mount --bind installed /usr/sbin && exec env -i "$@"' sh PATH=/usr/bin:/bin HOME="$tmp" LOGNAME=root TZ="$TZ" \
        CLUSTER_SOCKET="$CLUSTER_SOCKET" XEN_DOMCTL_RUN="$XEN_DOMCTL_RUN" XL_STATE="$XL_STATE" VG_STATE="$VG_STATE" sh -c "$1" </dev/null
}
# The line that calls a server is typed by lab/alerts, which has one.
sed -En '/curl/d; s/^(\.Dl )?([0-9*/,-]+ ){5}root //p' "$top"/man/*.[1-8] | sed 's,/var/[^ ]*/,,g; s,/usr/local/sbin/nightly,xl list,' >lines
[ "$(wc -l <lines)" -ge 6 ] || fail "the manual's cron lines are not found"
while read -r line; do fails 0 as_cron "$line"; done <lines
grep 'cpu_seconds_total{domain="web"}' fivenines.prom
domu-restore --list web | grep nightly
as_cron '/usr/sbin/xen-domctl reboot web'

example fivenines-guide.7 probe
xen-domctl show web | grep -e '--probe 127.0.0.1:22'
example fivenines-guide.7 export
qemu-img compare vg/vg/web web.qcow2
