#!/bin/sh
# Two Xen hosts with different processors: a guest moves only with features that the target has, and xl takes the line
# that node-setup prints.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/lab.sh"
requires qemu-system-x86_64
mkdir "$tmp/bin"
cat >"$tmp/bin/qemu-system-x86_64" <<END
#!/bin/sh
case " \$* " in *' -name node2 '*) fewer=,-adx,-aes,-sse4.2 ;; esac
for word; do
    shift
    case \$word in max,*) word=\$word\$fewer ;; esac
    set -- "\$@" "\$word"
done
exec $(command -v qemu-system-x86_64) "\$@"
END
chmod +x "$tmp/bin/qemu-system-x86_64"
PATH=$tmp/bin:$PATH
hosts_up 2
give_programs node1 node2
tar -C "$top/scripts/sbin" -c node-setup lib/words.sh lib/trials.sh | on node1 'tar -C /opt/fivenines -x'
a_cluster node1 node2
for node in node1 node2; do
    daemon "$node" receive xen-domctl receive
    daemon "$node" keeper xen-keeper
    # The guest has no disk, and says again and again whether it has booted with adx.
    on "$node" 'cat >/etc/xen/g.cfg' <<END
name = "g"
kernel = "/boot/vmlinuz-xenU"
memory = 128
extra = 'console=hvc0 $guest_arguments rdinit=/bin/sh -- -c "mount -t proc proc /proc; while echo adx \$(grep -cw adx /proc/cpuinfo); do sleep 5; done"'
END
done
# sees NODE COUNT: the guest runs there, and has adx or not.
sees() { await "$1" 120 "grep -q 'adx $2' /var/log/xen/console/guest-g*.log"; }
said() { grep -qF "$1" "$tmp/out" "$tmp/err" || fail "not said: $1: $(cat "$tmp/out" "$tmp/err")"; }

echo 'a guest keeps the features that it has booted with'
await node2 60 'xen-domctl cpuid | grep cpuid'
on node2 xen-domctl create g
sees node2 0
on node2 xen-domctl migrate g node1
sees node1 0
on node1 xen-domctl enroll g
on node1 xen-domctl explain g | grep '^node2  *can take it'

echo 'after a boot on the better processor it is refused'
on node1 'xen-domctl destroy g && xen-domctl create g'
sees node1 1
fails 1 on node1 xen-domctl migrate g node2
said 'g: would crash on node2: the CPU lacks sse4-2, aesni, adx,'
await node2 60 "xen-domctl explain g | grep '^node2 .*cannot move there: the CPU lacks sse4-2, aesni, adx,'"

echo 'with the line that node-setup prints it moves'
fails 1 on node1 node-setup --check
said 'FIX   node2 lacks sse4-2, aesni, adx: these domains may not move to every host: g'
grep -o 'cpuid = .*' "$tmp/out" | on node1 'cat >>/etc/xen/g.cfg'
on node1 xen-domctl destroy g
# shellcheck disable=SC2016 # for the host's shell
for node in node1 node2; do on "$node" 'for log in /var/log/xen/console/guest-g*.log; do : >$log; done'; done
on node1 'xen-domctl enroll g && xen-domctl create g' 2>"$tmp/err"
! grep -i cpuid "$tmp/err" || fail 'xl has not understood the line'
sees node1 0
on node1 xen-domctl migrate g node2
sees node2 0
