# Sourced after lab.sh by the tests that type the README on stock hosts: its cluster, its guest web, and the steps `setup' and
# `power_cut'.
# shellcheck shell=sh disable=SC2154,SC2016,SC2034 # variables of the other libraries; commands for the hosts
. "$top/tests/lib/stock-hosts.sh"

# The README's blank disk.
makes_array() { on "$1" 'mdadm --quiet --create /dev/md3 --run --force --level 1 --raid-devices 1 --homehost any --name 3 /dev/vdb'; }
setup() {
    requires_root
    stock_hosts_up "$("$top/tests/lab/image/extra" system)" 2500M
    on_all makes_array
}

# A sed script that gives the commands the options which a former release needs.
readme_edits=''
readme_commands() { readme_block 'cluster-setup create' | sed "$readme_edits"; }
makes_cluster() { types node1 "$(readme_commands | head -n 1)"; }
makes_web() {
    allows_for_emulation
    types node1 "$(readme_commands | tail -n +2)" | tee "$tmp/walk.log"
    sed -n 's/^web: the password of root is //p' "$tmp/walk.log" | grep . >"$LAB_DIR/password" || fail 'domu-new has failed'
    all_is_well
    in_guest 'echo remembered >note; sync'
}

answers() { "$LAB" net ping -c 1 -W 5 192.0.2.10; }
host_of_web() { on node3 'xen-domctl list --cluster --json' | jq -r 'select(.name == "web").host'; }
# Xen's console takes keys only from a terminal.
in_guest() {
    "$top/tests/lab/guest-login" "$(cat "$LAB_DIR/password")" "$1" "$LAB" exec "$(host_of_web)" script -qc 'xen-domctl console web' /dev/null
}
find_web() { if [ "$(host_of_web)" = node1 ]; then from=node1 to=node2; else from=node2 to=node1; fi; }
has_short_bound() { on node3 'cluster-stat fences --json' | jq --arg host "$1" '.nodes[] | select(.node == $host).short_bound' | grep '^[0-9]'; }
# gets_short_bound HOST: if it does not, the notice slow-failover in the last output of the test says why.
gets_short_bound() { wait_for 45 has_short_bound "$1"; }
this_boot='cat /proc/sys/kernel/random/boot_id'
all_is_well() {
    # A guest that boots while its mirror is filled takes a quarter of an hour.
    wait_for 400 answers
    wait_for 150 is_well node1
    wait_for 30 is_well node2
    for host in node1 node2; do
        equal "failed units of $host" "$(on "$host" 'systemctl --failed --no-legend')" ''
        equal "further arrays of $host" "$(on "$host" 'sed -n "/^md3 /d; /^md/p" /proc/mdstat')" ''
    done
}
# comes_back NODE OTHER: a host of the lab stays off after a reset. The guest answers meanwhile.
comes_back() {
    "$LAB" wait "$1" off --timeout 1800
    wait_for 10 answers
    # Only a host of a pair leaves at its shutdown. One of three keeps its vote, and without locks it is not fenced.
    await "$2" 30 "cluster-stat nodes --json | jq -e 'select(.name == \"$1\").state == \"lost\"'"
    equal 'hosts with locks' "$(on "$2" 'cluster-stat locks --json' | jq -r '.granted[].node' | grep -vx node3 | sort -u)" "$2"
    "$LAB" start "$1"
    all_is_well
}

# The guest flushes a number to its disk, and then sends it to this machine.
counts() {
    start numbers "$LAB" net python3 -uc 'import socket
port = socket.socket(type=socket.SOCK_DGRAM)
port.bind(("192.0.2.254", 9999))
while True: print(int(port.recv(99)))'
    listener=$pid
    loop='until [ -e enough ]; do echo $((++n)) >>numbers; sync numbers && echo $n >/dev/udp/192.0.2.254/9999; sleep 1; done'
    in_guest "rm -f numbers enough; echo '$loop' >count; systemd-run -q --same-dir bash count"
    wait_for 30 has_counted 3
}
counted() { tail -n 1 "$tmp/numbers"; }
has_counted() { [ "$(counted)" -ge "$1" ]; }
has_all_numbers() {
    end "$listener"
    equal "the guest's numbers" "$(in_guest "touch enough; head -n $(counted) numbers | cksum | tr ' ' -")" "$(seq "$(counted)" | cksum | tr ' ' -)"
}
counts_on() { wait_for 30 has_counted $(($(counted) + 2)); }
all_boots() { for host in node1 node2; do on $host "$this_boot"; done && in_guest "$this_boot"; }
# under_writes FUNCTION: neither a Xen host nor the guest boots for it, and the guest loses no number. Its host has the short
# bound before and afterwards.
under_writes() {
    find_web
    before=$(all_boots)
    counts
    gets_short_bound "$from"
    "$1"
    counts_on
    all_is_well
    gets_short_bound "$(host_of_web)"
    has_all_numbers
    equal 'the boots' "$(all_boots)" "$before"
}

# Without an alias, Exim puts the mail for root into the box of the user mail.
mail_of() { on "$1" 'cat /var/mail/root /var/mail/mail 2>/dev/null || :'; }
# has_mail NODE PATTERN...: prints a mail to root there that matches all these regular expressions.
has_mail() {
    mail_of "$1" >"$tmp/mbox"
    shift
    python3 -c 'import mailbox, re, sys
for mail in mailbox.mbox(sys.argv[1]):
    text = "Subject: %s\n%s" % (mail["Subject"], mail.get_payload(decode=True).decode())
    if mail["To"].startswith("root") and all(re.search(pattern, text) for pattern in sys.argv[2:]):
        print(text)
        sys.exit(0)
sys.exit(1)' "$tmp/mbox" "$@"
}
# Whichever survivor notices a change first tells of it.
root_is_told() { for host in "$to" node3; do ! has_mail "$host" "$from.* has died" "web has booted on $to" || return 0; done && return 1; }

power_cut() {
    for host in node1 node2 node3; do on $host 'rm -f /var/mail/root /var/mail/mail'; done
    survives_power_cut
    (wait_for 30 root_is_told) || fail "no mail says that $from has died, and that web runs on $to: $(mail_of "$to"; mail_of node3)"
    root_is_told
    on node3 'script -qec "bash -lic :" /dev/null' </dev/null | grep 'CLUSTER .*: see cluster-stat' || fail 'a login shows nothing'
    gets_power_back
}
survives_power_cut() {
    find_web
    gets_short_bound "$from"
    "$LAB" kill "$from"
    wait_for 400 answers
    equal 'its host' "$(host_of_web)" "$to"
    types "$to" 'cluster-fence history' | grep watchdog
    equal "the guest's file" "$(in_guest 'cat note')" remembered
}
gets_power_back() {
    "$LAB" start "$from"
    all_is_well
}
