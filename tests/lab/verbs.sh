#!/bin/sh
# The commands for running domains, with Debian's xl and a guest that mirrors its disk and writes numbered records.
# They are typed as the paper's xm, so the guest is the paper's too.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 2
give_programs node1 node2
clues() {
    [ "$status" != 0 ] || return 0
    for host in node1 node2; do
        on "$host" 'xl list; xm list --cluster; xm copies; dmsetup status; tail -n 12 /run/vg-keeper.log /var/log/xen/*.log /var/log/xen/console/*'
    done
}
cleanup clues
# column NODE NAME NUMBER: that column of xl's table.
column() { on "$1" "xl list $2" | awk -v number="$3" 'NR == 2 { print $number }'; }
boots() { on "$1" 'cat /var/log/xen/console/guest-*.log' | grep -c 'guest: up' || :; }
has_booted() { [ "$(boots "$1")" = "$2" ]; }

a_cluster node1 node2
a_mirror_group
a_domain web
on node1 'vg-tool lvcreate -n data -L 8M vg /dev/vdc && vg-tool lvchange -an vg/data'
for host in node1 node2; do
    daemon $host vg-keeper vg-keeper
    on $host 'ln -sf xen-domctl /opt/fivenines/xm && ln -sf xen-domctl /opt/fivenines/xend && xend start && xend status'
done
on node1 'xm create web && xm enroll web'
writes node1 web
on node1 'xm consoles' | grep '^web .* pv  */dev/pts/' || fail 'no console'

echo 'a paused guest writes nothing'
# dump-core is left out: xl asks for each page below 4 GiB by itself, which takes very long under emulation.
on node1 'xm pause web'
paused_at=$(last node1 web)
equal 'the state' "$(column node1 web 5)" --p---
equal 'the last record' "$(last node1 web)" "$paused_at"
on node1 'xm unpause web && xm vcpu-pin web 0 1 && xm vcpu-set web 1'

echo 'less memory, one more disk and a network card'
on node1 'xm set-mem web 120 && xm block-attach web phy:vg/data xvdb w && xm network-attach web bridge=xenbr0'
[ "$(column node1 web 3)" -le 122 ] || fail "the guest has $(column node1 web 3) MiB"
# has_disks NODE NAME NUMBER: the guest has connected that many.
has_disks() { [ "$(on "$1" "xm block-list $2" | awk '$4 == 4' | wc -l)" = "$3" ]; }
wait_for 30 has_disks node1 web 3
on node1 'dmsetup table vg-data' | grep -q multipath || fail 'the new disk has no gate'

echo 'saved on one host and restored on the other, the guest goes on with its next record and both halves'
on node1 'xm save web /var/tmp/web.xen && ! dmsetup ls | grep vg-'
saved_at=$(last node1 web)
on node1 'cat /var/tmp/web.xen' | on node2 'cat >/var/tmp/web.xen'
on node2 'xm restore web /var/tmp/web.xen'
wait_for 60 passes node2 web $((saved_at + 20))
first=$(on node2 "sed -n 's/.*record \([0-9]*\) .*/\1/p' /var/log/xen/console/guest-web.log | head -n 1")
# A line may be half on each host's console.
[ $((first - saved_at)) = 1 ] || [ $((first - saved_at)) = 2 ] || fail "record $first follows $saved_at"
equal 'boots there' "$(boots node2)" 0
equal 'current copies' "$(copies node2 web)" 'vg/m0 vg/m1 '
equal 'gates' "$(on node2 'dmsetup table' | grep -c multipath)" 3
fails 1 on node1 'xm restore web /var/tmp/web.xen'

echo 'after a rename, xl reboots it with all its disks'
on node2 'xm rename web www && xm reboot www'
wait_for 120 has_booted node2 1
has_disks node2 www 3 || fail 'a disk is missing'
equal 'the cluster' "$(on node2 'xm list --cluster --json' | jq -r '"\(.name) \(.host) \(.kept)"')" 'www node2 up'
equal 'current copies' "$(copies node2 www)" 'vg/m0 vg/m1 '
on node2 'xm block-detach www xvdb && ! dmsetup ls | grep vg-data'
for host in node1 node2; do no_hotplug_script_has_run $host; done

echo 'a save is called off; when the guest reboots without the process of xl, xen-keeper builds it again'
on node2 'xm save www /var/tmp/www.xen 2>/run/refused & until [ -s /var/tmp/www.xen.www.part ]; do sleep 0.2; done
    kill $!; ! wait $! && grep "not saved: interrupted; it runs here" /run/refused && ! ls /var/tmp | grep www'
# That process ends with the save in Xen 4.17, and outlives it in 4.20.
watcher=$(on node2 'cat /var/log/xen/xl-www.log' | sed -n 's/.* to die .pid \([0-9]*\).$/\1/p' | tail -n 1)
on node2 "[ ! -e /proc/$watcher ] || kill $watcher"
card=$(on node2 'xm network-list www' | awk 'NR == 2 { print $3 }')
on node2 'xl reboot www'
wait_for 120 has_booted node2 2
on node2 'grep "xl does not watch it any more" /var/log/xen/xend.log'
writes node2 www
on node2 "xm network-detach www $card && xm shutdown www"
on node2 "vg-tool vgchange -aey vg && for half in m0 m1; do
    blockdev --setrw /dev/vg/\$half && mount -t ext4 -o ro /dev/vg/\$half /mnt && records check /mnt/var/records --upto $(last node2 www) && umount /mnt || exit
done"
