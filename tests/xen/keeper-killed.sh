#!/bin/sh
# xen-keeper, cluster-join and `xen-domctl create' are killed at each step of a failover. Each domain of the lost host is
# built once, and a domain that runs is not started again. Four domains fail over together, each held at another step.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
. "$top/tests/lib/spaces.sh"

# Each domain has the name of its step: before its lock, at its volume, before xl builds it, and after that.
steps='lock volume build built'
tools=$tmp/tools
mkdir "$tools"
cat >"$tools/xl" <<END
#!/bin/sh
# hold STEP PROCESS: notes the process of xen-domctl, and waits until the test opens the barrier.
hold() { echo "\$2" >"$tmp/at-\$1" && flock -s "$tmp/barrier" true; }
program=\${0##*/}
echo "\$program \$1" >>"$tmp/programs"
case "\$program \$*" in
    'xen-domctl create --kept lock') hold lock \$\$ ;;
    'vg-tool lvchange -aey vg/spare') hold volume \$PPID ;;
    'xl create '*)
        name=\$(basename "\$2" .cfg)
        [ "\$name" != build ] || hold build \$PPID
        echo "\$name" >>"$tmp/builds"
        flock "$tmp/xl.lock" "$top/tests/lib/mocks/xl" "\$@" || exit
        [ "\$name" != built ] || hold built \$PPID
        exit 0
        ;;
esac
exec "\$program" "\$@"
END
chmod +x "$tools/xl"
for program in vg-tool xen-domctl; do ln -s xl "$tools/$program"; done
export XEN_DOMCTL="$tools/xen-domctl"
exec 7>"$tmp/barrier"
cleanup 'flock -u 7'

# Host 3 only votes.
spaces 3
states_in_memory
fence_conf 3 "keyfile=\"$tmp/key\""
power 3
for number in 1 2; do power_on "$number"; done
for number in 1 2; do wait_for 20 reported "$number"; done
guest lock 64 vg/template
guest volume 64 vg/spare
guest build 64 vg/blenke-web-00_mirror0
guest built 64 vg/blenke-web-00_mirror1
guest other 64 xen/guest
for step in $steps; do on 1 xen-domctl enroll "$tmp/$step.cfg" --prefer "$net.1"; done

# settled HOST DOMAIN...: they run there and nowhere else, under their locks, and nothing more is planned.
settled() {
    host=$1
    shift
    for domain; do
        runs "$domain" "$host" || return 1
        on 3 cluster-stat locks | grep -q "^D_$domain	granted	$net.$host" || return 1
    done
    [ -z "$(on 3 cluster-stat keys xen/plan --json)" ]
}
kill_keeper() {
    kill -KILL "$(cat "$tmp/h$to/keeper.pid")"
    keeper "$to"
}
kill_join() {
    down "$to"
    again "$to"
    cat "$tmp/h$to/keeper.pid" >>"$tmp/room/$to.power"
}
kill_creates() {
    equal 'the first program after the power cut' "$(head -n 1 "$tmp/programs")" 'xen-domctl create'
    for step in $steps; do kill -KILL "$(cat "$tmp/at-$step")"; done
    # xl goes on, and does not list this domain yet. Nobody may give its lock back.
    fails 1 on "$to" xen-domctl destroy build
    grep -q 'is at work on this domain' "$tmp/err" || fail "$(cat "$tmp/err")"
}
# failover FROM TO WHILE-FENCING WHILE-STARTING: cuts the power of a host, and runs these two commands on the way.
# shellcheck disable=SC2086 # a list of names
failover() {
    from=$1 to=$2
    wait_for 30 settled "$from" $steps
    on "$to" xen-domctl enroll "$tmp/other.cfg" --prefer "$net.$to"
    wait_for 30 settled "$to" other
    flock 7
    gate
    power_cut "$from"
    rm "$tmp"/at-* "$tmp/builds" "$tmp/programs"
    wait_for 30 switched "$from" 1
    $3
    order :
    for step in $steps; do wait_for 30 test -s "$tmp/at-$step"; done
    $4
    flock -u 7
    wait_for 30 settled "$to" $steps other
    equal 'what was built' "$(sort "$tmp/builds" | xargs)" 'build built lock volume'
    ! switched "$to" 1 || fail "host $to was fenced"
}
# repair: the lost host returns.
repair() {
    on "$to" xen-domctl destroy other
    on "$to" xen-domctl unenroll other
    power_on "$from"
    wait_for 30 members 3 3
    : >"$tmp/room/log"
}

echo 'xen-keeper is killed'
failover 1 2 kill_keeper kill_keeper
repair
echo 'cluster-join is killed'
failover 2 1 kill_join kill_join
repair
echo 'xen-domctl create is killed'
failover 1 2 : kill_creates
