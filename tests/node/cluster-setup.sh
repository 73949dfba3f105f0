#!/bin/sh
# cluster-setup on containers with systemd, sshd and ifupdown: a pair that is interrupted at each step, a witness, a third
# host, and Debian's fence_ipmilan against OpenIPMI's simulator. Each host sees all disks as loop devices instead of over AoE.
# Slow.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/containers.sh"
. "$top/tests/lib/fresh-hosts.sh"
for n in 1 2 4 5; do a_disk $n; done
for n in 1 2 3 4; do a_fresh_host node$n; done

everything() { find "$tmp"/layers/node?.upper/etc "$tmp"/disk? -type f -exec cksum {} + | sort; }
create='create --transport aoe --network eth1 node1:/dev/sd1'

echo 'a dry run and a refusal change nothing'
mkfs.ext4 -q "$loop"
before=$(everything)
says 0 'node2: add to /etc/cluster/exports: 0 2 eth1 /dev/disk/by-id/wwn-2' "$create node2:/dev/sd2"
says 0 'node1: give eth1 the address 10.99.99.2/24' 'create --network eth1 node2:/dev/sd2 node1:/dev/sd1'
grep -q 'node2: write nvme into /etc/cluster/transport' "$tmp/out" || fail "the default is not NVMe/TCP: $(cat "$tmp/out")"
says 1 'node2: /dev/sd5: holds ext4' "$create node2:/dev/sd2,/dev/sd5 --write"
says 1 'is named twice' "$create node2:/dev/sd2 192.0.2.2:/dev/sd4 --write"
says 2 'not a block device' "$create 'node2:/dev/\$(touch /etc/x)' --write"
says 2 "ssh root@node9' must work" "$create node9:/dev/sd2 --write"
says 1 'is in no cluster' 'add node2:/dev/sd2 --write'
on node2 'echo other >/etc/cluster/cluster.key'
says 1 'another cluster' "$create node2:/dev/sd2 --write"
on node2 'rm /etc/cluster/cluster.key'
equal 'files and disks' "$(everything)" "$before"
wipefs -qa "$loop"
says 1 'data of an unknown kind' "$create node2:/dev/sd5 --write"

echo 'new hosts can seal, whether their cards have addresses or not; one that cannot keeps the long grace'
for card in eth0 eth1; do
    three="create --transport aoe --network $card node1:/dev/sd1 node2:/dev/sd2 --witness node3"
    says 0 'by its watchdog within' "$three"
    ! grep 'not sealed\|within 39 s' "$tmp/out" || fail 'the grace is not shortened'
done
on node2 'chmod -x /etc/cluster/seal'
says 0 'by its watchdog within 39 s' "$three"
on node2 'chmod +x /etc/cluster/seal'

echo 'a pair, of which one host has a mailer, and the other one cloud-init'
gets_mailer() { on "$1" 'printf "#!/bin/sh\n[ \$3 != wrong ] && echo \$* >>/run/mail\n" | install /dev/stdin /usr/local/sbin/mail'; }
# has_test_mail NODE RECEIVER
has_test_mail() { on "$1" "grep -qxF -e '-s xen ok: a test of the alerts from $1 $2' /run/mail" || fail "$1 has sent no test to $2"; }
gets_mailer node1
on node2 'ln -s /bin/true /usr/local/sbin/cloud-init'
interrupted "$create node2:/dev/sd2 --write" 'node?:*'
says 0 'There is nothing to do' 'create --network eth1 node1:/dev/sd1 node2:/dev/sd2 --write'
on node2 'test ! -e /etc/cluster/transport'
equal 'the word to cloud-init' "$(on node2 'cat $(sed -n s/^Environment=CLOUD_CFG=//p /etc/systemd/system/cloud-init.service.d/*)')" \
    'manage_etc_hosts: false'
grep -q 'failover needs a third vote (cluster-setup add --witness' "$tmp/out"
equal 'the group' "$(group node2)" 'vg wz--nc 2'
equal /etc/hosts "$(on node2 'grep -av "node[3-9]" /etc/hosts')" "$(printf '# gr\366\337e\n10.99.99.1\tnode1\n10.99.99.2\tnode2')"
equal 'the rest' "$(on node2 'cat /boot/grub/grub.cfg; cd /etc/cluster; stat -c %a cluster.key cluster.conf; wc -l <exports
    systemctl show -P ActiveState -P UnitFileState xendomains; cat /run/weight; grep -c watchdog cluster.conf' | xargs)" \
    'earlier dom0_mem=4096M,max:4096M 600 600 1 inactive disabled 2048 0'

echo 'alerts'
grep -q 'No alerts come from node2 yet: cluster-setup alerts' "$tmp/out"
grep -q 'type on node2: apt-get install bsd-mailx' "$tmp/out"
has_test_mail node1 root
notices() { on "$1" 'cluster-stat --check --json || :' | jq -r '.notices[]?.cause' | grep -c no-alerts || :; }
equal 'notices that a node sends no alerts' "$(notices node1) $(notices node2)" '0 1'
on node1 'cp -p /etc/cluster/notify.d/mail /run/default-mail'
gets_mailer node2
example --on node1 fivenines-guide.7 alerts
says 1 'could not be sent' 'alerts --write wrong'
says 1 'name a mail address' "alerts --write \"a'b\""
for n in 1 2; do
    has_test_mail node$n admin@example.com
    on node$n 'grep admin@ /etc/cluster/notify.d/mail'
done
says 0 'There is nothing to do' "$create node2:/dev/sd2"
! grep 'No alerts' "$tmp/out" || fail 'the alerts are not seen'

echo 'a witness brings the watchdog to a host that has a lock already; it inherits the alerts, and nothing of the backups'
gets_mailer node3
on node3 'ln -sf true /usr/bin/cron'
on node2 'echo secret >/root/restic.password; echo "exit 0" | install /dev/stdin /usr/local/sbin/freeze
    printf "%s\n" RESTIC_REPOSITORY=/srv/none RESTIC_PASSWORD_FILE=/root/restic.password \
        "case \$DOMAIN in db) HOOK=/usr/local/sbin/freeze ;; esac # not /root/other" >/etc/default/domu-backup; : >/root/other'
on node2 'systemd-run -q -u holder clvm-lock held -- sleep infinity'
wait_for 10 on node1 'cluster-stat locks | grep held'
says 1 "use \`add'" "$create node2:/dev/sd2 --witness node3 --write"
interrupted 'add --witness node3 --write' 'node?:*cluster.conf*'
on node3 'cluster-conf check --strict; ! systemctl -q is-active xen-keeper'
has_test_mail node3 admin@example.com
on node3 'test -e /etc/cron.d/fivenines-alerts; test ! -e /etc/default/domu-backup; test ! -e /root/restic.password'
wait_for 10 on node1 'cluster-fence list | grep "node2.armed"'
on node2 'systemctl stop holder'
wait_for 10 on node1 cluster-stat
on node1 'node-setup --check' >"$tmp/out" 2>&1 || :
equal 'the ports that are tried' "$(grep 'domains can move\|TCP port' "$tmp/out")" 'ok    domains can move to node2'
grep -q '^ok .* seals itself' "$tmp/out" || fail "$(cat "$tmp/out")"
lease() { on node1 "ip address change 10.99.99.1/24 dev eth1 valid_lft $1 preferred_lft $1"; }
lease 600
on node1 'node-setup --check' >"$tmp/out" 2>&1 || :
grep -q '^note .* not sealed: .* DHCP' "$tmp/out" || fail "$(cat "$tmp/out")"
lease forever
on node1 'timeout 120 rolling-upgrade "touch /run/upgraded" node3'
on node3 'test -e /run/upgraded'

echo 'a webhook, also from the witness'
for n in 1 2 3; do
    on node$n 'cd /usr/bin; rm -f curl; printf "#!/bin/sh\ncat - /dev/fd/3 >>/run/posted; printf 200\n" >curl; chmod +x curl; ln -sf true cron'
done
on node1 'cp -p /run/default-mail /etc/cluster/notify.d/mail'
on node1 'echo "https://chat.example.com/a?b=[1]" | cluster-setup alerts --write -'
for n in 1 2 3; do on node$n "grep 'a test of the alerts from node$n' /run/posted && grep -Fx 'url = \"https://chat.example.com/a?b=[1]\"' /run/posted"; done
equal 'the mail to root ends, and a chosen one stays' "$(for n in 1 2; do on node$n 'ls /etc/cluster/notify.d'; done | xargs)" 'webhook mail webhook'
# The witness's job finds no cluster.
job=$(on node3 'cut -d " " -f 7- /etc/cron.d/fivenines-alerts')
on node3 "env -i PATH=/usr/bin:/bin CLUSTER_SOCKET=/run/none.sock sh -c '$job'; grep 'critical: ' /run/posted"

echo 'a new host does not get the address of a retired one'
on node1 'cp /etc/hosts /run/hosts; echo 10.99.99.4 retired >>/etc/hosts'
on node3 'truncate -s 1M /run/disk; systemd-run -q -u stranger -p Type=notify aoe-vblade 0 5 eth1 /run/disk'
says 0 'node4: give eth1 the address 10.99.99.5/24' 'add node4:/dev/sd4'
grep -q 'exports: 1 5 eth1' "$tmp/out" || fail "$(cat "$tmp/out")"
on node3 'systemctl stop stranger'
on node1 'cp /run/hosts /etc/hosts'

echo 'a third host, which inherits the alerts and the backups, and a second disk'
on node4 'cat >/usr/local/sbin/curl; chmod +x /usr/local/sbin/curl' <"$tmp/layers/node1/usr/bin/curl"
dd if=/dev/zero of="$loop" bs=1M count=1 conv=fsync status=none
says 0 '{"changed":true}' "$(example --print fivenines-guide.7 add-host 's/^cluster-setup //; s/sdb/sd4/; s/sdc/sd5/') --json"
grep -q 'node4: \(cannot open the repository\|makes no backups yet\)' "$tmp/out" || fail "$(cat "$tmp/out")"
inherited='cksum /etc/cluster/notify.d/webhook /etc/default/domu-backup /root/restic.password /usr/local/sbin/freeze'
equal 'the settings' "$(on node4 "$inherited")" "$(on node2 "$inherited")"
equal 'their modes' "$(on node4 "stat -c %a ${inherited#cksum}" | xargs)" '700 600 600 700'
on node4 'grep "a test of the alerts from node4" /run/posted; test ! -e /root/other'
equal 'the group' "$(group node4)" 'vg wz--nc 4'
wait_for 10 on node3 'cluster-stat --json | jq -e "[.members[].links[]? | select(.up)] | length == 6"'

echo 'IPMI is refused with a wrong password, or if it belongs to a machine that is off'
cd "$tmp/shared"
echo "it's<&secret" >secret
printf '#!/bin/sh\n[ "$1" != get ] || echo "power:$(cat /mnt/power)"\n' | install /dev/stdin chassis
cat >lan.conf <<END
name "bmc"
set_working_mc 0x20
startlan 1
    addr 192.0.2.102 623
    priv_limit admin
    allowed_auths_admin md5
    guid a123456789abcdefa123456789abcdef
endlan
chassis_control "/mnt/chassis"
user 2 true "admin" "$(cat secret)" admin 10 md5
END
printf 'mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n' >bmc.emu
on node3 'ip address add 192.0.2.102/24 dev eth0; systemd-run -q ipmi_sim -n -c /mnt/lan.conf -f /mnt/bmc.emu -s /run'
wait_for 10 on node3 'ss -lun | grep :623'
# Without a cipher, ipmitool asks for a list, which the simulator does not answer.
fence='fence --write node2 ipmilan ip=192.0.2.102 lanplus=1 username=admin --password-file /mnt/secret cipher=3'
version=$(on node1 'cluster-conf show')
echo 0 >power
says 1 'the power is off' "$fence"
echo 1 >power
says 1 'fence_ipmilan:' "${fence% /mnt/*} /mnt/power cipher=3"
says 0 'password="***"' "fence ${fence#*--write}"
equal cluster.conf "$(on node1 'cluster-conf show')" "$version"
says 0 'node4: the fence device answers that the power is on' "$fence"
on node4 'cluster-fence test node2'
grep -q 'a lost host is fenced by its watchdog' "$tmp/out" || fail "$(cat "$tmp/out")"
equal 'the methods that count' "$(on node4 'cluster-stat fences --json' | jq -c '[.nodes[].methods[]]')" '[]'
on node4 'cluster-stat --check --json || :' | grep -qF '"cluster-fence test --really node2"' || fail 'the check does not name the trial'
says 1 'is used for node1 too' "$(echo "$fence" | sed s/node2/node1/)"

echo 'the target stops its units, and the host leaves with its watchdog disarmed'
on node2 'clvm-lock held -- true; systemctl stop fivenines.target'
wait_for 30 on node2 '! systemctl list-jobs | grep -w stop'
fails 3 on node2 'systemctl is-active aoe-vblade cluster-join xen-receive xen-keeper node-drain'
equal 'node2, and its last word to the watchdog' "$(state_of node2 node1) $(on node2 'tail -c 1 /dev/watchdog-xen')" 'left V'
equal fencings "$(on node1 'cluster-fence history')" ''

echo 'a reinstalled host comes back with its table of exports'
on node2 'cd /etc; rm -r cluster/cluster.* /var/lib/cluster /var/lib/aoe-vblade; sed -i "/10.99.99/d" hosts'
says 0 'Done' 'add --write node2:/dev/sd2'
wait_for 10 on node1 'cluster-stat --json | jq -e ".votes == 4"'
equal 'the group' "$(group node2)" 'vg wz--nc 4'

echo 'one command switches all hosts off, with ssh and systemd, and each ends its units in order'
on node1 'systemd-run -q node-drain --poweroff-cluster'
is_off() { ! running "$(cat "$tmp/$1.pid")"; }
for n in 1 2 3 4; do wait_for 30 is_off node$n; done
journalctl -D "$tmp/layers/node1/var/log/journal" -o cat >"$tmp/out"
! grep -E 'does not answer: if|may still have guests|still holds locks|poweroff has failed' "$tmp/out" || fail 'it has complained'
grep -q 'switching the hosts off' "$tmp/out" || fail "$(tail -n 40 "$tmp/out")"
