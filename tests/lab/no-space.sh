#!/bin/sh
# A test whose machine has no space for a host's disk ends at once, and says so.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
mkdir "$tmp/small"
mount -t tmpfs tmpfs "$tmp/small"
cleanup "umount -l $tmp/small"
cat >"$tmp/test" <<'END'
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
hosts_up 1 --no-xen
mount -o remount,size=$(($(df -m --output=used "$TMPDIR" | tail -n 1) + 16))M "$TMPDIR"
command_seconds=120
on node1 'dd if=/dev/urandom of=/dev/vdb bs=1M count=64 oflag=direct' || echo "dd has ended with $?"
END
fails 79 env TMPDIR="$tmp/small" TEST_EVIDENCE="$tmp/evidence" sh -c "$(cat "$tmp/test")" "$0"
grep 'FAIL: .*no space' "$tmp/err"
! grep 'not done after 120 s' "$tmp/err" || fail 'the test has waited for the paused host'
