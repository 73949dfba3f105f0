#!/bin/sh
# The guide's replacements on the hosts of tests/lib/replacing.sh. The storage network is one cable between two hosts.
# In steps: see tests/lib/steps.sh.
# shellcheck disable=SC2016 # commands for the hosts
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<'END'
setup
programs
cluster programs
dead_disk cluster
working_disk dead_disk
reinstalled working_disk
mainboard reinstalled
dead_host mainboard
same_name dead_host
failover same_name
END
. "$top/tests/lib/replacing.sh"

advice() { on node1 'cluster-stat --check --json || :' | jq -r '.findings[] | select(.cause == "disk-failing node2") | .command' | grep .; }
dead_disk() {
    touch "$LAB_DIR/node2/vdb.flaws/dead"
    wait_for 60 advice
    command=$(advice | sed s/NEW/vdc/)
    types "${command%% --write*}${command#*--write}"
    example fivenines-guide.7 replace s/sdc/vdc/
    types "$command" | grep 'nothing to do'
    is_whole_with node2
}

working_disk() {
    has_only node2 vdc
    before=$(legs)
    example fivenines-guide.7 replace-working 's/sdc/vdd/; s/sdb/vdc/'
    has_only node2 vdd
    equal 'the legs, of which none has been stale' "$(legs)" "$before"
    is_whole_with node2
}

# is_installed_anew NODE: it crashes, and boots without anything that cluster-setup has made.
is_installed_anew() {
    on "$1" 'cd /etc; rm -rf cluster/cluster.* cluster/exports cluster/transport network/interfaces.d/fivenines systemd/network/10-board.link
        sed -i /10.99.99/d hosts; sync'
    "$LAB" kill "$1"
    "$LAB" start "$1"
    has_started "$1"
    on "$1" 'rm -r /var/lib/cluster /var/lib/aoe-vblade'
}
# A leg that is made anew has another id.
ids_of_legs() { on node1 'cluster-stat keys xen/mirrors/' | cut -f 4 | jq -r '.legs[].id' | sort; }
reinstalled() {
    kept=$(ids_of_legs)
    is_installed_anew node2
    goes_on db
    wait_for 60 are_on node1 db 'node1 old:node2'
    before=$(on node2 'blkid -p -o value -s UUID /dev/vdd')
    example fivenines-guide.7 reinstall s/sdb/vdd/
    equal 'the node, and its disk' "$(on node2 'cluster-stat nodes --json | jq -r "select(.name == \"node2\") | .id, .state"
        blkid -p -o value -s UUID /dev/vdd' | xargs)" "4 member $before"
    has_only node2 vdd
    is_whole_with node2
    equal 'the legs' "$(ids_of_legs)" "$kept"
}

# The system survives, and the storage card has another name.
mainboard() {
    on node2 'printf "%s\n" [Match] OriginalName=eth1 [Link] Name=eno2 >/etc/systemd/network/10-board.link
        echo "    mtu 9000" >>/etc/network/interfaces.d/fivenines; sync'
    "$LAB" kill node2
    "$LAB" start node2
    await node2 60 'systemctl is-active ssh && ip link show eno2'
    await node1 60 "cluster-stat nodes --json | jq -e 'select(.name == \"node2\").state == \"member\"'"
    example fivenines-guide.7 reinstall 's/sdb/vdd --network eno2/'
    on node2 'ifquery eno2 | grep "mtu: 9000"'
    is_whole_with node2
}

# is_shut_out NODE WORDS: the old machine is refused with these words, and has no majority and no disk.
is_shut_out() {
    await "$1" 60 "journalctl -b -u nvme-disks | grep '$2'"
    on "$1" '! cluster-stat >/dev/null && ! ls /dev/etherd/e[0-9]* 2>/dev/null'
}
dead_host() {
    echo 'it has the only copy in sync of a volume'
    on node2 'vg-tool lvchange -aey vg/resting; sync'
    "$LAB" cut node2 eth1
    on node2 'dd if=/dev/urandom of=/dev/vg/resting count=1 oflag=direct conv=fsync status=none'
    wait_for 60 are_on node1 resting 'node2 old:node1'
    "$LAB" kill node2
    "$LAB" join node2 eth1
    await node1 60 'cluster-fence history | grep node2 && ! cluster-stat locks | grep node2'
    fails 1 example fivenines-guide.7 replace-host s/sdb/vdb/
    grep 'only copy in sync of vg/resting' "$tmp/err"
    types "$(grep -o 'vg-tool lvchange.*' "$tmp/err")"
    example fivenines-guide.7 replace-host s/sdb/vdb/
    is_whole_with node4
    echo 'the old machine returns'
    "$LAB" start node2
    is_shut_out node2 'has no host node2'
    is_whole_with node4
}

# The lab's node2 is the new machine, and gets the name node4.
same_name() {
    on node4 sync
    "$LAB" kill node4
    on node2 'echo node4 >/etc/hostname'
    is_installed_anew node2
    on node2 'blkdiscard -fqz /dev/vdc; blkdiscard -fqz /dev/vdd'
    types 'cluster-setup replace --write node4 192.168.100.2:/dev/vdc'
    is_whole_with node4
    echo 'the old machine returns'
    "$LAB" start node4
    is_shut_out node4 'has no host node4'
    is_whole_with node4
    "$LAB" kill node4
}

# The survivor loses its carrier with its peer.
failover() {
    "$LAB" kill node1
    "$LAB" cut node2 eth1
    await node2 120 'grep /run/guests/db /proc/mounts'
    on node2 "grep -x 0 /sys/class/net/eth1/carrier; records check --upto $(acknowledged db) /run/guests/db/records
        cluster-fence history | grep 'node1.*watchdog'"
}

run_steps
