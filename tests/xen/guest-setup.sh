#!/bin/sh
# guest-setup in a chroot whose /dev/watchdog is a plain file. With Perl and with Python the feeder is locked into memory,
# feeds, and stops the watchdog when it is asked to end. tests/lab/hangs.sh has the real watchdog.
. "$(dirname -- "$0")/../lib/base.sh"
requires_root
requires perl /usr/bin/python3 unshare
/usr/bin/python3 -c 'import ctypes; exit(ctypes.CDLL(None).mlockall(3))' || skip 'may not lock memory'

root=$tmp/root
for folder in usr/bin usr/lib usr/lib64 etc/default dev proc/self; do mkdir -p "$root/$folder"; done
for folder in bin lib lib64; do ln -s "usr/$folder" "$root/$folder"; done
for program in sh cat mkdir chmod ln grep uname getconf perl python3; do cp "/usr/bin/$program" "$root/usr/bin/"; done
cp /usr/lib64/ld-* "$root/usr/lib64/"
cp /usr/bin/echo "$root/usr/bin/modprobe"
echo 'id:2:initdefault:' >"$root/etc/inittab"
echo TIMEOUT=30 >"$root/etc/default/feed-xen-watchdog"
# shellcheck disable=SC2016 # expanded by that sh
set -- unshare -m sh -c 'mount --bind -o ro /usr/lib "$0/usr/lib" && exec chroot "$0" "$@"' "$root"

for _ in 1 2; do "$@" sh <"$top/scripts/sbin/lib/guest-setup"; done
equal 'lines in inittab' "$(grep -c feed-xen-watchdog "$root/etc/inittab")" 1
for language in perl python3; do
    : >"$root/dev/watchdog"
    start feeder.log "$@" /usr/local/sbin/feed-xen-watchdog
    wait_for 10 grep -F .. "$root/dev/watchdog"
    equal 'the program' "$(basename "$(readlink "/proc/$pid/exe")")" $language
    grep 'VmLck:[[:space:]]*[1-9]' "/proc/$pid/status" || fail "$language is not locked into memory"
    kill "$pid"
    wait "$pid"
    equal 'its last word' "$(tr -s . <"$root/dev/watchdog")" .V
    equal 'the module' "$(cat "$tmp/feeder.log")" 'xen_wdt timeout=30'
    rm "$root/usr/bin/$language"
done
