#!/bin/sh
# cluster-setup replace in the cases of tests/lib/replacements.txt. An admin types the command, and follows each advice. A
# refusal must have changed nothing. At the end the cluster is healthy, and has all data and the other nodes' settings.
# The argument names a case. Without one, two run; lab/replace-cases runs all.
# Slow.
# shellcheck disable=SC2016 # commands for the machines
. "$(dirname -- "$0")/../lib/base.sh"
if [ $# = 0 ]; then
    requires_root
    start other.log "$0" dead-3
    "$0" member-3
    wait "$pid" || fail "dead-3: $(cat "$tmp/other.log")"
    exit
fi
read -r name old holds meanwhile new advice volume <<END
$(grep "^$1 " "$top/tests/lib/replacements.txt")
END
[ -n "$name" ] || fail "no case $1"
. "$top/tests/lib/machines.sh"
. "$top/tests/lib/proofs.sh"

volumes() { on 1 "python3 -B $LIB/python/volumes.py $*"; }
node() { on 1 'cluster-stat nodes --json' | jq -r "select(.name == \"$1\").$2"; }
is_away() { [ "$(node "$1" state)" != member ]; }
# The members have noticed which disks they can read.
have_reported() {
    discover
    for member in $(on 1 'cluster-stat nodes --json' | jq -r 'select(.state == "member").name'); do
        reads=$(on 1 "ssh $member 'ls /etc/cluster/exports >&2 || exit 0; vg-tool pvs --noheadings -o vg_name,pv_name' | grep -c 'vg  */'") || continue
        on 1 "cluster-stat keys xen/reach/$member" | cut -f 4 | jq -en "[input.groups[] | .own[]?, .remote[]?] | length == $reads" || return
    done
}
settles() { wait_for 20 have_reported; }
goes_off() { switches_off "$1" && wait_for 10 is_away "node$1" && settles; }
comes_back() { boots "$1" && wait_for 20 on "$1" cluster-stat && settles; }

# A third host needs two witnesses, so that the cluster outlasts the absence of two nodes.
case $meanwhile in
    reboot) hosts='1 2 3' witnesses='6 7' ;;
    admin) hosts='1 2 3' witnesses='' ;;
    pair) hosts='1 2' witnesses='' ;;
    *) hosts='1 2' witnesses=3 ;;
esac
for number in $hosts $witnesses 4; do a_machine "$number"; done
named=$(for number in $hosts; do echo "node$number:/dev/sd$number"; done | xargs)
on 1 "cluster-setup create --write --no-watchdog --transport aoe --network eth1 $named ${witnesses:+--witness node${witnesses% *}}
    [ '$meanwhile' != reboot ] || cluster-setup add --write --no-watchdog --witness node7" >"$tmp/out" 2>&1 || fail "$(cat "$tmp/out")"
# These outlets would fail a trial, and no host begins its own.
for n in 1 2; do on $n "cluster-setup fence --write node$n outlet plug=$n" >"$tmp/out" 2>&1 || fail "$(cat "$tmp/out")"; done
on 1 "$vouches_for_devices" >"$tmp/out" 2>&1 || fail "$(cat "$tmp/out")"
volumes make vg/bystander /dev/sd1
case $holds in
    mirror) volumes make vg/web /dev/sd1 /dev/etherd/e0.2 ;;
    last) volumes make vg/web /dev/sd1 /dev/etherd/e0.2 && volumes spoil vg/web ;;
    plain) volumes make vg/web /dev/etherd/e0.2 ;;
esac
settles
wait_for 20 on 1 'cluster-stat keys xen/host/node2 | grep macs'

command='cluster-setup replace --write node2 node4:/dev/sd4' goes=node2 successor=node4
case $old in
    member) on 2 'printf "%s\n" name=\"db\" kernel=\"/etc/hosts\" memory=64 >/run/db.cfg; xen-domctl create /run/db.cfg; xen-domctl enroll /run/db.cfg' ;;
    daemonless | mute)
        on 2 'systemctl kill cluster-join'
        [ "$old" != mute ] || : >"$tmp/machine2/no-ssh"
        wait_for 10 is_away node2
        ;;
    cut)
        # The cluster waits a long time before it fences.
        on 1 'cluster-conf show | sed "1s/config_version=\"[0-9]*\"/config_version=\"20\"/; s/fail_delay=\"10/&00/" | cluster-conf update -' >"$tmp/out" 2>&1
        on 2 'clvm-lock take --host job' && disconnects 2 && wait_for 10 is_away node2 && settles
        ;;
    dead | returns | late) goes_off 2 ;;
    removed) on 2 'cluster-leave --remove --wait; systemctl disable --now fivenines.target' && settles ;;
    witness) command='cluster-setup replace --write node3 node4' goes=node3 ;;
esac
[ "$meanwhile" != reboot ] || goes_off 3
if [ "$meanwhile" = pair ]; then
    a_disk 9
    on 2 'plug-disk 9; echo 7 7 eth1 /dev/disk/by-id/wwn-9 >>/etc/cluster/exports; systemctl try-reload-or-restart aoe-vblade'
fi
[ "$meanwhile" != stuck ] || on 4 ': >/run/no-repair'

moves_the_disk() { : >"$tmp/machine2/disks" && on 4 'plug-disk 2' && command='cluster-setup replace --write node2 192.0.2.4:/dev/sd2'; }
case $new:$old in
    spare:*) moves_the_disk ;;
    copied:*) moves_the_disk && on 4 'hostnamectl hostname node2' && on 1 'tar -C /etc/cluster -c cluster.conf cluster.key' | on 4 'tar -C /etc/cluster -x' && successor=node2 ;;
    same:dead) installs 2 node2 && on 2 ': >/etc/old-kernel' ;;
esac
[ "$new" != same ] || command='cluster-setup replace --write node2 node2:/dev/sd2' successor=node2
[ "$meanwhile" != outlet ] || echo off >"$tmp/outlet2"

# The files of all machines, and the group's metadata.
everything() {
    find "$tmp"/machine?/etc -type f -exec cksum {} + | sort
    on 1 'vg-tool vgs --noheadings -o vg_seqno 2>/dev/null'
}
second_admin() {
    a_machine 5
    unchanged=$(everything)
    for other in "$(echo "$command" | sed 's/[^ ]*$/node5:\/dev\/sd5/')" 'cluster-setup add --write node5:/dev/sd5'; do
        for at in 1 3; do ! on $at "$other" >"$tmp/second" 2>&1 || fail "both admins are at work: $(cat "$tmp/second")"; done
    done
    equal "after the second admin's refusals" "$(everything)" "$unchanged"
    on 3 'cluster-conf show | sed "1s/config_version=\"[0-9]*\"/config_version=\"50\"/; s/plug=\"1\"/& username=\"second\"/" | cluster-conf update -' >&2 || :
}
# What happens while the first run that changes anything waits at a step.
step='' event=:
case $old in
    returns) [ "$holds" != mirror ] || step=put_key event='comes_back 2' ;;
    late) step=vgextend event='boots 2 && wait_for 10 sees_old_disk' ;;
    dies) step=empty_disk event='goes_off 2' ;;
esac
sees_old_disk() { discover && on 1 'test -e /dev/etherd/e0.2'; }
[ "$meanwhile" != admin ] || step=put_key event=second_admin
[ -z "$step" ] || echo "$step" >"$tmp/hold"

has_stopped() { [ -e "$tmp/held" ] || ! running "$typist"; }
# types COMMAND: on node1. Sets $code, and $said to its last line.
types() {
    echo "node1# $1"
    start typed.log on-machine 1 "$1"
    typist=$pid
    wait_for 60 has_stopped
    if [ -e "$tmp/held" ]; then
        eval "$event"
        rm "$tmp/held"
        wait_for 60 has_stopped
    fi
    code=0
    wait "$typist" || code=$?
    tee -a "$tmp/all.log" <"$tmp/typed.log"
    said=$(tail -n 1 "$tmp/typed.log")
}
says() { case $said in *"$1"*) ;; *) fail "the message lacks '$1'" ;; esac }
# does NUMBER WORDS: types the end of the message there, from these words on.
does() { says "$2" && echo "# $2${said#*"$2"}" && on "$1" "$2${said#*"$2"}"; }

before=$(on 1 'cluster-conf show')
for action in $(echo "$advice" | tr ',-' ' _' | sed 's/^_$//'); do
    unchanged=$(everything)
    types "$command"
    [ "$code" != 0 ] || fail "the command has succeeded, where the advice '$action' is due"
    case $action in again | mend) ;; *) equal 'a refusal' "$code $(everything)" "1 $unchanged" ;; esac
    case $holds:$action in last:[sgbod]* | plain:[sgbod]*) says vg/web ;; esac
    case $action in
        start) does 1 'ssh node2'; wait_for 20 on 2 cluster-stat ;;
        fence) says 'cluster-fence node2'; (does 1 'cluster-fence node2') >"$tmp/out" 2>&1 & wait_for 10 on 1 'cluster-fence --ack node2 2>&1 | grep -e --yes' ;;
        ack) says 'cluster-fence --ack' && echo node2 | script -qec "on-machine 1 'cluster-fence${said#*cluster-fence}'" /dev/null ;;
        give_up) does 1 'vg-tool lv' ;;
        kernel) does 2 'apt-get update' ;;
        rename) does 4 hostnamectl; successor=node2 ;;
        erase) does "$([ "$new" = copied ] && echo 4 || echo 2)" 'systemctl stop' ;;
        add) says 'cluster-setup add' && command="cluster-setup add${said#*cluster-setup add}" ;;
        off) says 'Switch it off' && switches_off 2 ;;
        boot) says 'bring the disk back, in node2' && comes_back 2 ;;
        disk) says 'in a new machine' && moves_the_disk ;;
        wait) says 'wait for node3' && comes_back 3 ;;
        again) says 'the same command tries it again' ;;
        mend)
            equal 'the reason' "${said#*tries it again: }" 'vg/web is still on the old disk: there is no room for it'
            on 4 'rm /run/no-repair'
            ;;
    esac
    settles
done
types "$command"
equal 'the exit status' "$code" 0
if [ "$meanwhile" = reboot ] && is_away node3; then
    grep -q 'node3 is away too.* type this command again' "$tmp/typed.log" || fail 'nothing is said of node3'
    boots 3
    wait_for 20 on 3 cluster-stat
    settles
    types "$command"
    equal 'the exit status' "$code" 0
fi
settles
if [ "$old" != removed ]; then
    types "$command"
    equal 'a further run' "$said" 'There is nothing to do.'
fi

echo 'the nodes, the disks and the data'
nodes=$({ for number in $hosts $witnesses; do echo "node$number"; done | grep -vx $goes && echo $successor; } | sort | xargs)
have_all_met() {
    for member in $nodes; do
        on 1 "ssh $member cluster-stat --json" |
            jq -en "input | ([.members[] | select(.state == \"member\" and all(.links[]?; .up)).name] | sort | join(\" \")) == \"$nodes\"
                and .votes == (.members | length)" || return
    done
}
wait_for 10 have_all_met
equal 'the disks, and the missing ones' "$(on 1 'vg-tool vgs --noheadings -o pv_count,vg_missing_pv_count' | xargs)" "$(echo "$hosts" | wc -w) 0"
equal 'the volumes' "$(volumes show | xargs)" "vg/bystander node1:newest${volume:+ vg/web $volume}"
if [ "$old" = member ]; then
    on 1 'xen-domctl list --cluster --json' | jq -en 'input.host | IN("node1", "node3", "node4")' >/dev/null || fail 'the guest does not run'
    equal 'what has happened to the guest' "$(on 2 'grep -Eo "^(create|migrate|destroy|shutdown)" /run/xl/log' | xargs)" 'create migrate'
fi
# A stale copy stays so until its volume is active. The new host has no fence device yet.
causes() { on 1 'cluster-stat --check --json || :' | jq -r '.findings[].cause' | grep -Ev '^no-fencing' | xargs; }
is_healthy() { case $volume in *stale*) [ "$(causes)" = degraded ] ;; *) [ -z "$(causes)" ] ;; esac }
(wait_for 5 is_healthy) || fail "the findings: $(causes)"

echo 'the settings'
after=$(on 1 'cluster-conf show')
# add brings the watchdog.
[ "$old" != removed ] || after=$(echo "$after" | sed "/<watchdog/d; s/ post_join_delay=\"[0-9]*\"//")
others() { echo "$1" | sed "1d; /<clusternode name=\"\(node2\|$goes\|node4\)\".*[^/]>/,/<\/clusternode>/d; /outlet-node2\|<!--\|<cman\/>/d; s/ username=\"second\"//"; }
equal "the other nodes' settings" "$(others "$after")" "$(others "$before")"
[ "$meanwhile" != pair ] || grep -m 1 '^node[0-9]: \|These exports' "$tmp/all.log" | grep -q ': e7.7$' || fail 'the other export is not named first'
[ "$meanwhile" != admin ] || echo "$after" | grep -q 'username="second"' || fail "the second admin's change is lost"
case $old:$new:$meanwhile in
    removed:*) ;;
    witness:* | *:same:admin) echo "$after" | grep -q '<device name="outlet-node2"' || fail 'node2 has lost its fence device' ;;
    *)
        ! echo "$after" | grep outlet-node2 || fail 'the fence device of the old machine stays'
        grep -m 1 '^node[0-9]: \|does not get the fence devices' "$tmp/all.log" | grep -q 'does not get' || fail 'its loss is not said first'
        ;;
esac
