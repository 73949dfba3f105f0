#!/bin/sh
# A Debian guest of domu-new on Xen gets memory, a disk, a network card and a larger mirror while it runs. All is typed on
# the other host, and the guest is watched through the console there.
# shellcheck disable=SC2016 # commands for the guest
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/guests.sh"
hosts_up 2 --disk 64M --disk 768M
cleanup clues
give_scripts node1 node2
a_kept_cluster 'xen-domctl receive' xen-keeper
a_raid_group
a_template node1 vg/virgin /dev/vdc
on node1 "domu-new --guest-mirror --from vg/virgin --memory 192 --extra '$guest_arguments' web --ip 192.168.100.101 --no-enroll \
    --run 'sed -i \"s|/sbin/getty.*hvc0|/sbin/getty -n -l /bin/sh 38400 hvc0|\" /etc/inittab' &&
    xen-domctl create web && xen-domctl enroll web"
id=$(on node1 'xl domid web')

mkfifo "$tmp/keys"
exec 7<>"$tmp/keys"
start console.log sh -c 'exec "$@" <"$0"' "$tmp/keys" "$LAB" exec node2 socat - 'EXEC:/opt/fivenines/xen-domctl console web,pty,setsid,ctty'
console=$pid
wait_for 180 grep -q '^# ' "$tmp/console.log"
# guest COMMAND: waits until it succeeds in the guest.
asked=0
guest() {
    asked=$((asked + 1))
    printf 'until %s; do sleep 2; done; echo answer-$((%s))\r' "$1" $asked >&7
    wait_for 60 grep -q "answer-$asked" "$tmp/console.log"
}
guest '[ $(awk "/MemTotal/ { print \$2 }" /proc/meminfo) -gt 120000 ]'
guest 'before=$(awk "/MemTotal/ { print \$2 }" /proc/meminfo) blocks=$(stat -f -c %b /)'

echo 'set'
on node2 'vg-tool lvcreate -y -m 1 -L 16M -n data vg'
on node2 'xen-domctl set web memory=160 --add-disk phy:vg/data,xvdb,w --add-vif bridge=xenbr0,mac=aa:00:00:00:00:02'
guest '[ $(awk "/MemTotal/ { print \$2 }" /proc/meminfo) -lt $((before - 30000)) ]'
guest 'grep -q aa:00:00:00:00:02 /sys/class/net/*/address && grep -qx 32768 /sys/block/xvdb/size'
equal 'what differs' "$(on node2 'xen-domctl show --json web' | jq -c .differences)" '[]'

echo 'grow'
on node2 'xen-domctl grow web xvdb 32'
guest 'head -c 512 /dev/xvdb >/dev/null && grep -qx 65536 /sys/block/xvdb/size'
left=$(on node2 'xen-domctl grow --json web xvda1 +32' | jq -r .in_guest)
equal 'halves in sync' "$(ask xen-domctl copies web | grep -c 'web_mirror. *current')" 2
guest "$left"
guest '[ $((($(stat -f -c %b /) - blocks) * $(stat -f -c %S /))) -gt 25000000 ] && grep -q UU /proc/mdstat'

echo 'devices go again, and Ctrl-] leaves the console'
on node2 'xen-domctl set web --remove-disk xvdb --remove-vif mac=aa:00:00:00:00:02'
guest '[ ! -e /sys/block/xvdb ] && ! grep -q aa:00:00:00:00:02 /sys/class/net/*/address'
printf '\035' >&7
has_left() { ! running "$console"; }
wait_for 30 has_left
equal 'the domain' "$(on node1 'xl domid web')" "$id"

echo 'it moves with a snapshot, and is rolled back'
on node2 'xen-domctl snapshot web before && xen-domctl migrate web node2'
example xen-domctl.8 rollback s/before-upgrade/before/
answers() { "$LAB" net ping -c 1 -W 1 192.168.100.101; }
wait_for 120 answers
wait_for 120 are_current vg/web_mirror0 vg/web_mirror1
on node2 'xen-domctl remove --force --volumes web'
equal 'volumes' "$(on node1 'vg-tool lvs --noheadings -o lv_name' | xargs)" 'data virgin'
