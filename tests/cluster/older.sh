#!/bin/sh
# The packages and scripts/install refuse to install while a member of the running cluster is older than 0.6.0.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
cd "$top"
export CLUSTER_SOCKET="$tmp/1.sock"

# shellcheck disable=SC2034 # for add_script
part=cluster units='' root=$tmp/package
mkdir -p "$root/DEBIAN" "$tmp/bin"
eval "$(sed -n '/^add_script()/,/^}/p' scripts/package)"
add_script preinst

# The folder of the programs is missing. So past its check, this ends at the first file, and installs nothing either.
installs() { scripts/install PREFIX="$tmp/prefix" BUILT="$tmp/unbuilt" PARTS=cluster; }
is_allowed() {
    fails 0 "$root/DEBIAN/preinst" upgrade
    ! installs 2>"$tmp/err" || fail 'something was installed'
    grep -q "$tmp/unbuilt/" "$tmp/err" || fail "$(cat "$tmp/err")"
}
# is_refused NODE...
is_refused() {
    for command in "$root/DEBIAN/preinst upgrade" "$root/DEBIAN/preinst install" installs; do
        # shellcheck disable=SC2086 # a command with its argument
        fails 1 $command
        equal 'the older hosts' "$(sed -n 's/.*nothing is installed.* before 0\.6\.0: //p' "$tmp/err")" "$*"
    done
    [ ! -e "$tmp/prefix" ] || fail 'something was installed'
}
# reports FILTER: cluster-stat's real answer, changed by jq.
reports() {
    jq -c "$1" "$tmp/nodes" >"$tmp/reported"
    printf '#!/bin/sh\ncat %s\n' "$tmp/reported" >"$tmp/bin/cluster-stat"
    chmod +x "$tmp/bin/cluster-stat"
}

echo 'a stopped cluster, and one of this version'
is_allowed
conf 2
join 1
join 2
quorate 1 2
both_are_members() { cluster-stat nodes --json | tee "$tmp/nodes" | jq -se 'map(.state) == ["member", "member"]'; }
wait_for 10 both_are_members
is_allowed

PATH=$tmp/bin:$PATH
for version in 0.6.0 0.10.0 1.0.0; do
    reports ".version = \"$version\""
    is_allowed
done
for version in 0.5.0 0.4.0 '<0.4.0'; do
    reports "select(.id == 2).version = \"$version\""
    is_refused "$net.2"
done
echo 'a daemon that knows no versions'
reports 'del(.version)'
is_refused "$net.1" "$net.2"
echo 'an older host that is off'
reports 'select(.id == 2) += {version: "0.5.0", state: "lost"}'
is_allowed
