#!/bin/sh
# Nobody feeds the watchdog while cluster-join restarts. So its restart waits for no other unit, however slow that one is.
# Slow.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/containers.sh"
. "$top/tests/lib/fresh-hosts.sh"
for n in 1 2; do a_disk $n; done
for n in 1 2 3; do a_fresh_host node$n; done
on node1 'cluster-setup create --write --transport aoe --network eth1 node1:/dev/sd1 node2:/dev/sd2 --witness node3' >/dev/null

# These keep their orders. Their programs end only when the test lets them, as a backup that needs cluster-join for that.
slow=$(cd "$top/scripts/dist" && printf '%s\n' *.service | grep -v -e cluster-join -e node-drain | xargs)
printf '%s\n' '[Unit]' ConditionPathExists= '[Service]' Type=simple RemainAfterExit=yes Restart=no OOMScoreAdjust=0 ExecCondition= ExecStartPre= \
    ExecStartPost= ExecStart= ExecStart=true 'ExecStop=flock -s /mnt/slow true' >"$tmp/shared/slow.conf"
on node1 "cd /etc/systemd/system; systemctl unmask -q $slow; for unit in $slow; do install -D -m 644 /mnt/slow.conf \$unit.d/slow.conf; done
    systemctl daemon-reload; systemctl restart $slow; clvm-lock take --host D_web" >/dev/null

daemon() { on node1 'systemctl show -P MainPID cluster-join'; }
is_fed_anew() { [ "$(daemon)" != "$former" ] && on node1 "ls -l /proc/$(daemon)/fd | grep watchdog-xen"; }
# needrestart sorts its list.
for units in "$(echo "cluster-join node-drain $slow" | xargs -n 1 | sort | xargs)" fivenines.target 'cluster-join fivenines.target'; do
    echo "restart $units"
    former=$(daemon)
    exec 8>"$tmp/shared/slow" && flock 8
    on node1 "systemctl restart --no-block $units" 8>&-
    wait_for 10 is_fed_anew
    on node1 'systemctl list-jobs | grep -q "domu-backup.* restart"' || fail 'the backup has not been slow'
    exec 8>&-
    wait_for 30 on node1 '! systemctl list-jobs | grep start && cluster-stat'
done
equal 'fencings and locks' "$(on node1 'cluster-fence history; cluster-stat locks | cut -f 1')" D_web
