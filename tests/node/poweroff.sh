#!/bin/sh
# node-drain --poweroff-cluster: all guests shut down once, no host is fenced or reset, and all comes back by itself.
# With HOSTS=2 the cluster is a pair.
# Slow.
# shellcheck disable=SC2016 # scripts for the stand-ins
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
# To these daemons, each SIGTERM is a shutdown by systemd.
mkdir -p "$tmp/run/systemd/system" "$tmp/run/cluster" "$tmp/bin"
: >"$tmp/run/cluster/going-down"
mount --bind "$tmp/run" /run
ln -s "$BIN/xen-domctl" "$tmp/bin/xend"
ln -s "$BIN/xen-domctl" "$tmp/bin/node-drain"
printf '#!/bin/sh\necho stopping\n' >"$tmp/bin/systemctl"
ln -s /bin/false "$tmp/bin/systemd-run"
cat >"$tmp/bin/rsh" <<'END'
#!/bin/sh
VG_HOST=${1##*.}
[ ! -e "$TEST_FOLDER/silent$VG_HOST" ] || exit 255
host=$TEST_FOLDER/h$VG_HOST
export VG_HOST CLUSTER_SOCKET="$TEST_FOLDER/$VG_HOST.sock" XL_STATE="$host/xl" XL_LOGS="$host/log" XEN_DOMCTL_RUN="$host/run" \
    XEN_KEEPER_STATE="$host/lib"
echo "$2" >>"$host/orders"
# The answer to one order is lost.
if rm "$TEST_FOLDER/late$VG_HOST" 2>/dev/null; then
    sh -c "$2"
    exit 255
fi
exec sh -c "$2"
END
# It notes the guests that are left anywhere, and then stops the units as systemd does.
cat >"$tmp/bin/poweroff" <<'END'
#!/bin/sh
echo "$VG_HOST$(find "$TEST_FOLDER"/h*/xl/domains -type f)" >>"$TEST_FOLDER/off"
node-drain --if-going-down && kill "$(cat "$TEST_FOLDER/$VG_HOST.pid")"
END
chmod +x "$tmp/bin/systemctl" "$tmp/bin/rsh" "$tmp/bin/poweroff"
export PATH="$tmp/bin:$PATH" RSH="$tmp/bin/rsh"
equal 'the program that would run' "$(on 1 sh -c 'command -v poweroff')" "$tmp/bin/poweroff"

settle() {
    [ -p "$tmp/dog$1" ] || {
        mkfifo "$tmp/dog$1"
        start "dog$1.log" python3 "$top/tests/lib/python/dog.py" "$tmp/dog$1" "$tmp/$1.pid" "$tmp/fed$1" 4
    }
    join "$1" setsid 9<>"$tmp/dog$1"
}
hosts=$(seq "${HOSTS:-3}")
boot_all() {
    for number in $hosts; do
        mkdir -p "$tmp/h$number/xl/domains" "$tmp/h$number/log"
        power "$number"
    done
    for number in $hosts; do quorate "$number" && keeper "$number"; done
}
is_off() { ! running "$(daemon "$1")"; }
is_up() { [ -n "$(place "$1")" ] && runs "$1" "$(place "$1")"; }

fence_conf "${HOSTS:-3}" "keyfile=\"$tmp/key\"$([ "${HOSTS-}" != 2 ] || echo ' two_node="1" expected_votes="1"')"
sed -i 's|<clusternodes>|<watchdog device="/proc/self/fd/9" timeout="4" quorum_grace="20"/>&|' "$tmp/cluster.conf"
boot_all
for number in $hosts; do wait_for 20 reported "$number"; done
guest web 64 vg/spare
guest deaf 64 xen/guest
on 1 xen-domctl create "$tmp/web.cfg"
on 2 xen-domctl create "$tmp/deaf.cfg"
on 1 xen-domctl enroll --class 1 "$tmp/web.cfg" >/dev/null
on 1 xen-domctl enroll "$tmp/deaf.cfg" >/dev/null

echo 'all guests end before any host does, also one that does not answer, and the host with the command is the last'
: >"$tmp/h2/xl/hold-shutdown"
on 1 sh -c "$(example --print fivenines-guide.7 poweroff) --stop 12" &
command=$!
wait_for 10 test -e "$tmp/h2/xl/at-shutdown"
asked=$(date +%s)
wait_for 10 test ! -e "$tmp/h1/xl/domains/web"
[ $(($(date +%s) - asked)) -ge 3 ] || fail 'web has not waited for the higher class on the other host'
equal 'the host of the guest that does not answer' "$(place deaf)" 2
wait $command
rm "$tmp/h2/xl/hold-shutdown"
equal 'the hosts that were switched off' "$(sort "$tmp/off" | xargs), last $(tail -n 1 "$tmp/off")" "$(echo "$hosts" | xargs), last 1"
equal 'how the guests have ended' "$(cat "$tmp"/h*/xl/log | grep -o '^create\|^migrate\|^destroy' | xargs)" 'create create destroy'
for number in $hosts; do
    wait_for 10 is_off "$number"
    power_cut "$number"
done
equal 'the watchdogs' "$(tail -qn 1 "$tmp/fed1" "$tmp/fed2" | cut -d ' ' -f 1 | xargs)" 'disarmed disarmed'

echo 'it comes back with no command, no maintenance and no fencing'
boot_all
for domain in web deaf; do wait_for 20 is_up "$domain"; done
equal 'maintenances and fencings' "$(on 1 cluster-stat keys --json xen/maintenance/)$(on 1 cluster-fence history)$(cat "$tmp/room/log")" ''

[ "${HOSTS-}" != 2 ] || exit 0
echo 'a host that does not answer keeps nobody on, and one that has missed a step gets the next'
: >"$tmp/late2"
: >"$tmp/h2/orders"
: >"$tmp/off"
: >"$tmp/silent3"
power_cut 3
fails 1 on 1 node-drain --poweroff-cluster
grep -q "$net.3: does not answer" "$tmp/err" || fail "$(cat "$tmp/err")"
equal 'the hosts that were switched off' "$(xargs <"$tmp/off")" '2 1'
grep -q -- --halt "$tmp/h2/orders" || fail "host 2 was not told to shut its guests down: $(cat "$tmp/h2/orders")"
