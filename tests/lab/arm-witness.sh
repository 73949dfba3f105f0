#!/bin/sh
# scripts/package builds a witness's packages for arm64. Their cluster-join, under qemu-user, gives the vote without which
# a domain's lock could not fail over between two nodes of this machine.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/oldest-rust.sh"
requires aarch64-linux-gnu-gcc qemu-aarch64
# The optimiser would take most of the time.
CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off COMPRESSION=1 "$top/scripts/package" --arch arm64 --out "$tmp/packages"
equal 'the packages' "$(sed -n 's/^\(Package\|Architecture\): //p' "$tmp/packages/Packages" | xargs)" 'fivenines-aoe arm64 fivenines-cluster arm64'
for package in "$tmp"/packages/*.deb; do dpkg-deb -x "$package" "$tmp/root"; done
grep -q -e --witness "$tmp/root/usr/share/bash-completion/completions/cluster-setup" || fail 'the completions are empty'

token=5000
. "$top/tests/lib/cluster.sh"
mkdir "$tmp/arm"
printf '#!/bin/sh\nexec qemu-aarch64 -L /usr/aarch64-linux-gnu "%s" "$@"\n' "$tmp/root/usr/sbin/cluster-join" >"$tmp/arm/cluster-join"
printf '#!/bin/sh\ncat >>"%s"\n' "$tmp/fenced" >"$tmp/fence_note"
chmod +x "$tmp/arm/cluster-join" "$tmp/fence_note"
export FENCE_PATH="$tmp"
conf 3
sed -i 's|<fence/>|<fence><method name="1"><device name="note"/></method></fence>|
    s|</cluster>|<fencedevices><fencedevice name="note" agent="fence_note"/></fencedevices>&|' "$tmp/cluster.conf"
join 1
join 2
join 3 env PATH="$tmp/arm:$PATH"
quorate 1 2 3
readlink "/proc/$(daemon 3)/exe" | grep -q qemu-aarch64 || fail 'the witness is not emulated'

ctl 1 '{"id":1,"op":"lock","resource":"D_web","mode":"EX","sticky":true}' | grep -q '"granted"' || fail 'not granted'
start second.log lock 2 D_web -- touch "$tmp/started"
waits() { cluster-stat --socket "$tmp/3.sock" locks | grep -q '^D_web	waiting'; }
wait_for 10 waits
down 1
wait_for 30 test -e "$tmp/started"
grep -q "=$net.1\$" "$tmp/fenced" || fail "the lock has moved without fencing: $(cat "$tmp/fenced")"
quorate 2 3
