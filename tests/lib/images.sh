# Sourced after base.sh by the tests of guests with their own kernels: their hosts, and the steps of a guest's life. The steps
# type the examples of domu-new(8). The test sets $domain.
# shellcheck shell=sh disable=SC2154,SC2034 # variables are shared with the other libraries and the tests
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/failures.sh"
. "$top/tests/lib/guests.sh"
. "$top/tests/lib/restic.sh"
. "$top/tests/lib/steps.sh"
between_looks=3

setup() {
    requires_root
    requires ssh qemu-img mformat genisoimage
    cloud=$("$top/tests/lab/image/extra" cloud)
    tools=$("$top/tests/lab/image/extra" hvm)
    # A host that boots one of these guests answers late.
    TOKEN=${TOKEN:-15000}
    hosts_up 2 --mem 1536 --disk 64M --disk 2G
    cleanup clues
    "$LAB" net ip address add 192.0.2.254/24 dev public
    ssh-keygen -q -t ed25519 -N '' -f "$tmp/key"
    printf '#cloud-config\nwrite_files: [{path: /etc/greeting, content: hello}]\n' >"$tmp/shop.yaml"
    for host in node1 node2; do
        on $host 'tar -C / -x && modprobe tun && echo ::sysinit:/usr/sbin/modprobe tun >>/etc/inittab' <"$tools/tools.tar"
    done
    for file in "$cloud/debian.qcow2" "$tmp/key.pub" "$tmp/shop.yaml"; do "$LAB" push node1 "$file" /root/; done
    give_scripts node1 node2
    give_restic node1 node2
    a_kept_cluster 'xen-domctl receive' xen-keeper
    a_raid_group
}

# guest COMMAND: as root. The guest must keep its host key through everything but a new import.
guest() { if [ "$domain" = shop ]; then by_ssh "$@"; else by_shell "$@"; fi; }
by_shell() {
    echo "$* && echo done; exit" | "$LAB" net socat -t 120 - TCP:192.0.2.21:23,connect-timeout=20,shut-none >"$tmp/answer" &&
        grep -qx 'done' "$tmp/answer" && sed '$d' "$tmp/answer"
}
by_ssh() {
    "$LAB" net ssh -F none -i "$tmp/key" -o BatchMode=yes -o ConnectTimeout=60 -o ServerAliveInterval=60 -o LogLevel=error \
        -o StrictHostKeyChecking=accept-new -o "UserKnownHostsFile=$tmp/known" debian@192.0.2.20 "sudo sh -c '$*'"
}
answers() { wait_for 300 guest true </dev/null; }
this_boot() { guest cat /proc/sys/kernel/random/boot_id; }
# locate NAME: sets $here to the domain's host.
locate() {
    if ask xen-domctl explain "$1" 2>&1 | grep -q 'up: on node2'; then here=node2 other=node1; else here=node1 other=node2; fi
}
is_whole() { copies_of "$1" --json | jq -es 'length > 0 and all(.current)'; }

# writes_data NAME: new bytes in the guest. has_data NAME: the guest's disk has them, and it runs the kernel of that time.
data='uname -r; dd if=/root/data iflag=direct bs=1M status=none | md5sum; md5sum </dev/xvdd'
writes_data() { guest "head -c 1048576 /dev/urandom >/root/data; sync; $data" >"$tmp/$domain.$1"; }
has_data() {
    answers
    equal "the guest's kernel, data and seed" "$(guest "$data")" "$(cat "$tmp/$domain.$1")"
}

moved() {
    wait_for 120 is_whole "$domain"
    before=$(this_boot) to=$other
    example --on "$here" domu-new.8 move "s/node2/$to/"
    has_data last
    locate "$domain"
    equal 'its host and its boot' "$here $(this_boot)" "$to $before"
}

failed_over() {
    wait_for 120 is_whole "$domain"
    writes_data last
    "$LAB" kill "$here"
    has_data last
    boots "$here"
    wait_for 120 all_joined
    wait_for 120 is_whole "$domain"
}

# located STEP: runs it with $here set to the domain's host. Examples get the sizes and the packages of the lab.
located() {
    locate "$domain"
    example_edits="s/shop/$domain/g; s/ 20G/ 288M/; s/ 2G/ 224M/; s/+10G/+32M/; s/ 60G/ 8M/; s/ 4G/ 64M/
        s,linux-image-cloud-amd64,/root/kernel.deb,"
    run_step "$1"
}
