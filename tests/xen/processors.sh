#!/bin/sh
# A guest neither moves nor is restored to a processor with fewer features, and the keepers know that beforehand.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/fences.sh"
. "$top/tests/lib/xen-keepers.sh"
requires ping
says() { grep -qF -- "$1" "$tmp/out" "$tmp/err" || fail "not said: $1: $(cat "$tmp/out" "$tmp/err")"; }
lacks='the CPU lacks sse4-2, aesni, adx, which the guest has booted with'
line='cpuid = "host,sse4-2=0,aesni=0,adx=0"'

mkdir -p "$tmp/h2/xl"
: >"$tmp/h2/xl/poor"
cluster_of 2
for number in 1 2; do receive "$number"; done
for name in web db; do printf 'name = "%s"\nkernel = "%s"\nmemory = 64\n' "$name" "$tmp/vmlinuz" >"$tmp/$name.cfg"; done

echo 'the hosts are compared before any domain runs'
equal 'the line' "$(on 1 xen-domctl cpuid)" "$line"
fails 1 on 1 "$top/scripts/sbin/node-setup" --check
says "ok    $net.2 lacks sse4-2, aesni, adx: each domain file needs $line"

echo 'a move is refused before xl hears of it'
on 1 xen-domctl create "$tmp/web.cfg"
fails 1 on 1 xen-domctl migrate web "$net.2"
says "web: would crash on $net.2: $lacks"
! grep migrate "$tmp"/h?/xl/log || fail 'xl has begun'

echo 'so is a restore, and the file stays good'
on 1 xen-domctl save web "$tmp/web.xen"
fails 1 on 2 xen-domctl restore "$tmp/web.xen"
says "web: would crash on $net.2: $lacks"
on 1 xen-domctl restore "$tmp/web.xen"

echo 'explain and node-setup name the domain, and a maintenance moves only the other one'
echo "$line" >>"$tmp/db.cfg"
: >"$tmp/h1/xl/poor-db"
on 1 xen-domctl create "$tmp/db.cfg"
for name in web db; do on 1 xen-domctl enroll "$tmp/$name.cfg"; done
explains() { on 2 xen-domctl explain web | grep -qF "cannot move there: $lacks"; }
wait_for 20 explains
fails 1 on 2 "$top/scripts/sbin/node-setup" --check
says 'these domains may not move to every host: web'
says "enroll and restart them: $line"
on 2 xen-domctl maintenance "$net.1" on
wait_for 30 runs db 2
! grep 'web.*would crash' "$tmp"/keeper1-*.log || fail 'the keeper has tried it'
fails 1 on 2 xen-domctl maintenance "$net.1"
says "cannot move there: $lacks"
on 2 xen-domctl maintenance "$net.1" off
wait_for 30 runs db 1

echo 'a source that sends no features, as a released one, moves its guest'
: >"$tmp/h1/xl/fail-cpuid"
fails 0 on 1 xen-domctl migrate web "$net.2"
says 'web: the features of its CPU are not checked'
