#!/bin/sh
# The destination keeps memory for a guest of 256 GiB, and is waited for when it does not read.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
export XL_MEMORY=300000
. "$top/tests/lib/xen-hosts.sh"
. "$top/tests/lib/moving.sh"
head -c 32M /dev/urandom >"$(memory a)"
echo 262144 >"$tmp/a/xl/size-$domain"
for pair in small:64 large:65536; do
    printf 'name = "%s"\nkernel = "%s"\nmemory = %s\n' "${pair%:*}" "$tmp/vmlinuz" "${pair#*:}" >"$tmp/${pair%:*}.cfg"
done
# refused STATUS TEXT COMMAND...: as `fails', which would overwrite the messages of the move.
refused() {
    wanted=$1 text=$2 got=0
    shift 2
    "$@" 2>"$tmp/refusal" || got=$?
    if [ $got != "$wanted" ] || ! grep -q "$text" "$tmp/refusal"; then fail "$*: status $got: $(cat "$tmp/refusal")"; fi
}

echo 'a host with too little memory refuses before the first byte'
at b xen-domctl create "$tmp/large.cfg"
begin
stays 'needs 263168 MiB, and the host has 233950 MiB free'
! grep migrate "$tmp"/?/xl/log || fail 'xl was started'
at b xen-domctl destroy large

echo 'nothing else gets the reserved memory'
held b reading
reserved="beside what is reserved for the arrival of $domain"
refused 1 "$reserved" at b xen-domctl create "$tmp/large.cfg"
at b xen-domctl create "$tmp/small.cfg"
refused 1 "$reserved" at b xen-domctl mem-set small 64g
XL_MEMORY=400000 at a xen-domctl create "$tmp/large.cfg"
refused 2 "$reserved" at a xen-domctl migrate large "$(address b)"
at a xen-domctl destroy large

echo 'a killed daemon reserves nothing'
stop_receive b KILL
at b xen-domctl mem-set small 64g
at b xen-domctl destroy small
release
start_receive b
stays 'the connection'

echo 'without dom0_mem a start waits for the arrival, and a second arrival is refused'
echo placeholder >"$tmp/b/xl/commandline"
at a xen-domctl create "$tmp/small.cfg"
held a banner
refused 2 "try again when $domain has arrived.*dom0_mem" at a xen-domctl migrate small "$(address b)"
at a xen-domctl destroy small
refused 1 dom0_mem at b xen-domctl create --kept "$tmp/small.cfg"
start create.log at b xen-domctl create "$tmp/small.cfg"
wait_for 30 grep -q "waiting until $domain has arrived" "$tmp/create.log"

echo 'the destination stands still for longer than a dead host is waited for'
kill -STOP "$(cat "$tmp/b/receive.pid")"
release
sleep 18
kill -CONT "$(cat "$tmp/b/receive.pid")"
arrives
wait "$pid"
