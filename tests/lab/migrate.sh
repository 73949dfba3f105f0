#!/bin/sh
# Migrations that break on real hosts. Whatever ends them, the domain runs exactly once, its lock and its
# volumes are only where it runs, and it has lost no record.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
# The paper's migration: both hosts share the halves of the guest's md, without gates. Only AoE's driver then waits for a cable.
transport=aoe
hosts_up 2
give_programs node1 node2
domain=web
# clues: after a failure, what both hosts know of the domain.
clues() {
    [ "$status" != 0 ] || return 0
    for host in node1 node2; do
        on "$host" "xl dmesg | tail -n 10; tail -n 20 /run/receive.log /var/log/xen/xl-*.log /var/log/xen/console/*.log; xl list -v"
    done
    # A guest whose kernel fails is gone as well.
    for host in node1 node2; do
        on "$host" "cat /var/log/xen/console/guest-*.log | grep -m 1 -B 2 -A 30 -E 'BUG:|Oops|general protection|invalid opcode|Kernel panic'"
    done
}
cleanup clues

a_cluster node1 node2
a_mirror_group
a_domain $domain
for node in node1 node2; do
    daemon "$node" receive xen-domctl receive
done

# lists NODE: the domain's copies there, in any state, by name.
lists() { on "$1" "xl list | awk '\$1 ~ /^$domain(--|\$)/ { print \$1 }'"; }

# active NODE: the volumes active there.
active() { on "$1" "dmsetup ls | awk '/^vg-/ { print \$1 }' | sort | tr '\n' ' '"; }

# held: who holds the locks of the domain and its volumes, one "NODE MODE" a lock.
held() { on "$1" "cluster-stat locks --json | jq -r 'select(.resource | test(\"^D_|^.{64}\$\")) | .granted[] | \"\(.node) \(.mode)\"' | sort | uniq -c | sed 's/^ *//'"; }

# newest NODE: the highest record printed there. Its console's log may have a second file after a migration.
newest() { on "$1" "cat /var/log/xen/console/guest-$domain*.log | sed -n 's/.*record \([0-9]*\) .*/\1/p' | sort -n | tail -n 1"; }
goes_on() { [ "$(newest "$1")" -ge "$2" ]; }

# runs_once NODE OTHER: exactly there, with everything it owns, and writing.
runs_once() {
    wait_for 60 settled "$1" "$2"
    wait_for 60 goes_on "$1" $(($(newest "$1") + 20))
    for node in node1 node2; do
        ! on "$node" "grep -hs 'Disk failure' /var/log/xen/console/guest-$domain*.log" || fail "a half of the mirror is lost"
    done
}
settled() {
    [ "$(lists "$1")" = "$domain" ] && [ -z "$(lists "$2")" ] &&
        [ "$(active "$1")" = 'vg-m0 vg-m1 ' ] && [ -z "$(active "$2")" ] &&
        [ "$(held "$1")" = "3 $1 EX" ]
}

echo 'a guest that rewrites its memory all the time is slowed, and stays if its pause would be too long'
on node1 'cat >/etc/xen/busy' <<END
name = "busy"
kernel = "/boot/vmlinuz-xenU"
memory = 160
extra = '$guest_arguments rdinit=/usr/bin/sh -- -c "mount -t devtmpfs dev /dev; echo busy; dd if=/dev/zero of=/dev/null bs=32M"'
END
on node1 'xen-domctl create busy'
await node1 90 'grep -q "] busy" /var/log/xen/console/guest-busy.log'
cap() { on "$1" 'xl sched-credit2 -d busy' | awk 'END { print $NF }'; }
fails 2 on node1 'xen-domctl migrate --max-pause 0.1 busy node2'
grep 'slowed to' "$tmp/err" || fail "$(cat "$tmp/err")"
grep 'still for more than the 0.1 s' "$tmp/err" || fail "$(cat "$tmp/err")"
equal 'its cap' "$(cap node1)" 0
fails 0 on node1 'xen-domctl migrate busy node2'
cat "$tmp/err"
grep -q 'stood still for .* 6 rounds' "$tmp/err" || fail 'its rounds were not followed'
equal 'its cap on the destination' "$(cap node2)" 0
on node2 'xen-domctl destroy busy'

on node1 "xen-domctl create $domain"
await node1 90 "grep -q 'record 20 ' /var/log/xen/console/guest-$domain.log"
runs_once node1 node2

# begin: start moving to node2 in the background; its exit status goes to /run/migrate.status.
begin() {
    on node1 "rm -f /run/migrate.status; setsid sh -c 'xen-domctl migrate --live $domain node2 >/run/migrate.log 2>&1 & echo \$! >/run/migrate.pid; wait \$!; echo \$? >/run/migrate.status' >/dev/null 2>&1 </dev/null &"
}
ended() { await node1 900 'test -s /run/migrate.status'; on node1 'cat /run/migrate.log >&2; cat /run/migrate.status'; }

echo 'the receiver dies in the middle of the stream'
begin
await node2 60 "xl list | grep -q '^$domain--incoming'"
stop node2 receive KILL
daemon node2 receive xen-domctl receive
equal "exit status" "$(ended)" 2
runs_once node1 node2

echo 'the sender is interrupted'
begin
await node2 60 "xl list | grep -q '^$domain--incoming'"
on node1 "kill -TERM \$(cat /run/migrate.pid)"
equal "exit status" "$(ended)" 2
runs_once node1 node2

echo 'the storage cable is out for a while: AoE, cluster and stream stand still at once'
begin
await node2 60 "xl list | grep -q '^$domain--incoming'"
"$LAB" cut node2 eth1
await node1 30 '! cluster-stat'
"$LAB" join node2 eth1
case $(ended) in 0) runs_once node2 node1 && back=1 ;; *) runs_once node1 node2 && back= ;; esac

echo 'and one that nothing happens to'
if [ -n "$back" ]; then
    on node2 "xen-domctl migrate --live $domain node1"
    runs_once node1 node2
else
    on node1 "xen-domctl migrate --live $domain node2"
    runs_once node2 node1
fi

echo 'destroyed while it reboots: xl does not start it anew once its lock is free'
ran=$([ -n "$back" ] && echo node1 || echo node2)
on "$ran" "xl reboot $domain"
await "$ran" 60 "xen-domctl list --cluster | grep -q 'reboots\$'"
acknowledged=$(newest "$ran")
on "$ran" "xen-domctl destroy $domain"

# Every record that was acknowledged, on either half, its journal replayed as after a power cut.
for half in m0 m1; do
    on "$ran" "vg-tool lvchange -aey vg/$half && blockdev --setrw /dev/vg/$half && mkdir -p /run/half && mount /dev/vg/$half /run/half && records check /run/half/var/records --upto $acknowledged && umount /run/half && vg-tool lvchange -an vg/$half"
done
# By now xl would have started the guest again, two seconds after its reboot.
equal 'domains left' "$(lists "$ran")" ''
