#!/bin/sh
# node-setup names each thing that a host lacks, and is content when it is there. Scripts play the host's programs;
# tests/cluster/absent.sh has it with a real cluster.
. "$(dirname -- "$0")/../lib/base.sh"
requires_root
requires jq ping
mkdir "$tmp/bin"
# plays PROGRAM SCRIPT
plays() { printf '#!/bin/sh\n%s\n' "$2" >"$tmp/bin/$1" && chmod +x "$tmp/bin/$1"; }
# tells LINE...
tells() {
    PATH=$tmp/bin:$PATH CLUSTER_CONF=$tmp/cluster.conf "$top/scripts/sbin/node-setup" --check >"$tmp/out" 2>&1 || :
    for line in "$@"; do grep -qF "$line" "$tmp/out" || fail "not said: $line: $(cat "$tmp/out")"; done
}
# cluster FENCE-STATUS HOMELESS
cluster() {
    plays cluster-stat "case \$1 in --json) echo '{\"node\": \"a\", \"members\": []}' ;; *) echo fivenines_up 1; echo 'fivenines_homeless_domains{node=\"b\"} $2' ;; esac"
    plays cluster-fence "case \$1 in list) echo '{\"node\": {\"node\": \"b\", \"methods\": [\"ipmi\"]}}' ;; *) echo no route; exit $1 ;; esac"
}
cat >"$tmp/cluster.conf" <<END
<cluster name="lab" config_version="1"><cman keyfile="$tmp/key"/><watchdog device="$tmp/watchdog"/>
<clusternodes><clusternode name="127.0.0.1" nodeid="1"/></clusternodes></cluster>
END
# processors CHANGE: what xen-domctl says of equal ones, with that change.
processors() { plays xen-domctl "jq -n '{line: null, lacks: {}, vendors: {}, unknown: [], domains: []} + {$1}'"; }
plays pidof 'exit 1'

cluster 1 2
processors 'unknown: ["c"], vendors: {a: "AuthenticAMD", b: "GenuineIntel"}'
plays timedatectl 'echo no'
plays systemctl 'exit 0'
plays xl 'echo dom0_mem=512M; echo Domain-0 0 256 0'
plays uname 'echo "#1 SMP PREEMPT_DYNAMIC Debian 6.1.99-1 (2024-07-15)"'
tells 'FIX   domain 0 has only the weight of a guest' 'Linux 6.1.99 can crash this host when another one dies: it needs 6.1.147' \
    'note  a link that is down for a few seconds'
tells "FIX   there is no $tmp/key" "FIX   there is no watchdog $tmp/watchdog" 'FIX   the fence devices of b: no route' \
    'FIX   no other host has memory, kernel and bridge for all domains of b' 'FIX   nothing keeps the clock right' \
    'FIX   xendomains starts domains' 'FIX   each start of a domain has to take memory' \
    'FIX   the xen-keeper of c does not report its CPU' 'FIX   no guest can move between vendors: a is AuthenticAMD, b is'

touch "$tmp/key" "$tmp/watchdog"
cluster 0 0
processors ''
plays timedatectl 'echo yes'
plays systemctl 'exit 1'
plays xl 'echo dom0_mem=2G,max:2G; echo Domain-0 0 2048 0'
for kernel in 5.10.200:1 6.1.147:0 6.1.1000:0 6.12.9:1 6.12.37:0 7.0.1:0; do
    plays uname "echo '#1 SMP Debian ${kernel%:*}-1~bpo12+1 (2025-08-02)'"
    fails "${kernel#*:}" env PATH="$tmp/bin:$PATH" "$top/scripts/sbin/node-setup" --trials
    equal "the causes with $kernel" "$(jq -r .cause "$tmp/out" | grep -cx kernel)" "${kernel#*:}"
done
sed -i 's|<clusternodes>|<fence_daemon post_fail_delay="10"/>&|' "$tmp/cluster.conf"
tells 'ok    domain 0 has a weight of its own'
! grep 'a link that is down' "$tmp/out" || fail 'a delay of 10 s is enough'
tells "ok    the key $tmp/key" "ok    the watchdog $tmp/watchdog" 'ok    the fence devices of b answer' 'ok    memory for the domains' \
    'ok    the clock is kept right' 'ok    the memory of domain 0 is fixed' 'ok    the CPUs have the same features'
ls /etc/rc[2-5].d/S*xendomains >/dev/null 2>&1 || tells 'ok    xendomains is off'

echo 'only Xen hosts need more than the cluster port, and a refusal of migrations is no lasting fault'
plays cluster-stat "jq -n '{node: \"a\", members: [2, 3] | map({name: \"n\\(.)\", state: \"member\", links: [{address: \"127.0.0.\\(.):5405\", up: true}]})}'"
plays clustat "printf '<node name=\"%s\" state=\"1\" rgmanager=\"%s\"/>\\n' n2 1 n3 0"
plays ping :
plays ss 'echo LISTEN'
ports() { PATH=$tmp/bin:$PATH "$top/scripts/sbin/node-setup" --trials | jq -r 'select(.cause == "port").what'; }
# The trial connects with bash.
plays bash 'exit 124'
closed() { ports | sed -n "s/TCP port \(.*\) of 127.0.0.\(.\) cannot be reached: a firewall $1 it.*/\2:\1/p" | xargs; }
equal 'the faults' "$(closed blocks)" '2:5405 2:8002 2:8004 2:4420 3:5405'
plays bash 'echo Connection refused; exit 1'
equal 'the faults' "$(closed rejects)" '2:5405 2:8004 2:4420 3:5405'
tells 'FIX   TCP port 8002 of 127.0.0.2 cannot be reached: a firewall rejects it'

echo 'a bridge on a VLAN of its own does not lead to the disks'
cards=$tmp/sys/class/net
for pair in bond0:eth0 bond0.10:bond0 bond0.20:bond0 tagged:bond0.20 trunk:bond0; do mkdir -p "$cards/${pair%:*}/lower_${pair#*:}"; done
mkdir "$cards/tagged/bridge" "$cards/trunk/bridge"
for vlan in 10 20; do echo DEVTYPE=vlan >"$cards/bond0.$vlan/uevent"; done
trial() { sysfs_dir=$tmp/sys sh -euc ". '$top/scripts/sbin/lib/trials.sh'; $1"; }
for pair in bond0.10:trunk bond0:trunk 'bond0.20:tagged trunk' 'tagged:tagged trunk' eth1:; do
    equal "the bridges beside ${pair%:*}" "$(trial "bridges_beside ${pair%:*}" | xargs)" "${pair#*:}"
done
trial 'share_a_card bond0.10 tagged' || fail 'two VLANs on one bond fail together'

echo "a forward policy that drops the guests' packets is a fault, until its command is typed"
requires nft
netns host
mkdir -p "$cards/xenbr0/bridge"
echo 1 >"$cards/xenbr0/bridge/nf_call_iptables"
advice() { in_ns host env sysfs_dir="$tmp/sys" "$top/scripts/sbin/node-setup" --trials | jq -r 'select(.cause == "no-forwarding xenbr0").command'; }
equal 'without a firewall' "$(advice)" ''
in_ns host nft 'table inet own { chain through { type filter hook forward priority 0; policy drop; iifname docker0 accept; }; }'
command=$(advice | grep .)
in_ns host sh -c "$command"
equal 'afterwards' "$(advice)" ''
