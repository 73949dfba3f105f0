# What cluster-setup does on a host. It follows words.sh, disks.sh and trials.sh of scripts/sbin/lib. Each function may be
# interrupted and called again.
# shellcheck shell=sh disable=SC2154,SC2034 # $disk and $bytes are disks.sh's, $what and $how are trials.sh's; for the files that follow
set -eu
umask 022
export VG_TOOL_PLAIN=1
conf=/etc/cluster/cluster.conf
table=/etc/cluster/exports
card_file=/etc/network/interfaces.d/fivenines
guard_file=/etc/cluster/aoe-guard
transport_file=/etc/cluster/transport
alerts=/etc/cluster/notify.d
alerts_job=/etc/cron.d/fivenines-alerts
backups=/etc/default/domu-backup
# Exists from a node's first cluster.conf until it has its settings of alerts and backups.
unfinished=/etc/cluster/cluster.joining
cloud_file=/etc/cloud/fivenines.cfg
# Both exporters keep the id of each address's physical volume here.
labels=/var/lib/aoe-vblade
# Ends the line of an export whose disk was blank.
mark='# by cluster-setup'

# cluster-setup adds its own name and the host's.
say() { printf '%s\n' "$*" >&2; }

# Whoever can read a file can lock it.
private_lock() { (umask 077 && : >>"$1" && chmod 600 "$1"); }

# call FUNCTION ARGUMENT...: first waits for a step that an interrupted cluster-setup has left running.
call() {
    needs_root
    private_lock /run/cluster-setup.lock
    exec 9>/run/cluster-setup.lock
    flock -w 300 9 || refuse 'another cluster-setup is at work'
    # These may take hours, and the programs that they run have their own locks.
    case $1 in empty_disk | empty_host | rebuild | await_unneeded | prove_device) exec 9>&- ;; esac
    "$@" 9>&-
}

# put MODE FILE TEXT [FILTER...]: replaces the file, durably and at once.
put() {
    mode=$1 file=$(realpath -m "$2") content=$3
    shift 3
    new=${file%/*}/.${file##*/}.new
    mkdir -p "${file%/*}"
    (umask 077 && printf %s "$content" | "${@:-cat}" >"$new")
    chmod "$mode" "$new"
    sync "$new"
    mv "$new" "$file"
    sync "${file%/*}"
}
put_lines() { put 644 "$1" "$2" awk 1; }

# await SECONDS COMPLAINT COMMAND...
await() {
    deadline=$(($(date +%s) + $1)) complaint=$2
    shift 2
    until "$@" >/dev/null 2>&1; do
        [ "$(date +%s)" -lt "$deadline" ] || die "$complaint"
        sleep 0.5
    done
}

# Looking. facts.rs describes the answers.

is() { if "$@" >/dev/null 2>&1; then echo true; else echo false; fi; }
print_conf() { cluster-conf show 2>/dev/null || [ ! -e $conf ] || text $conf; }
print_key() { base64 "$1"; }
may_cloud_init_rewrite_hosts() { [ ! -e $cloud_file ] && command -v cloud-init; }
is_busy() { private_lock /run/cluster-setup.turn && ! flock -sn /run/cluster-setup.turn true; }
# resolves NAME ADDRESS...: to one of these.
resolves() {
    found=$(getent ahostsv4 "$1" | cut -d ' ' -f 1)
    shift
    printf '%s\n' "$@" | grep -xF "$found" || refuse 'it does not'
}
# At most seven nodes vote.
is_voter() {
    cluster-stat --json | jq -en 'input | .node as $me | (.members | length > 7) as $is_large | select(.quorate).members[] |
        select(.name == $me) | .state == "member" and ((.role // "voter") == "voter" or .votes == 0 or $is_large)'
}
knows_proofs() {
    cluster-stat --json | jq -en 'input | .node as $me | .members[] | select(.name == $me).version | startswith("0.6.") | not'
}

guest_states() { xl list 2>/dev/null | awk 'NR > 2 { print $(NF - 1) }'; }
has_no_remains() { ! guest_states | grep '[sd]'; }
# `xl shutdown -w' returns while the domains still exist, and have their disks open.
count_guests() {
    [ -e $conf ] || (await 60 '' has_no_remains) 2>/dev/null || :
    guest_states | wc -l
}

# facts KEY-FILE
facts() {
    command -v cluster-join >/dev/null || refuse 'the packages are missing: apt-get install ./fivenines-*.deb'
    needs jq jq
    systemctl -q is-enabled cluster-join || refuse 'needs systemd, with the units enabled: see fivenines(7)'
    # As Latin-1, any bytes come back unchanged.
    hosts=$(iconv -f latin1 -t utf-8 /etc/hosts)
    jq -n --arg hostname "$(uname -n)" --arg etc_hosts "$hosts" --argjson nics "$(ip -j address)" \
        --arg key "$([ ! -e "$1" ] || sha256sum <"$1")" \
        --arg node "$(cluster-stat --json 2>/dev/null | jq -r .node)" \
        --arg exports "$([ ! -e $table ] || exports $table)" \
        --arg labels "$(grep -sH . $labels/e*.pv)" \
        --arg xl_info "$(xl info 2>/dev/null)" \
        --argjson guests "$(count_guests)" \
        --argjson groups "$(vg-tool vgs --nolocking --reportformat json -o vg_name,vg_attr 2>/dev/null | jq -s '.[0].report[0].vg // []')" \
        --argjson has_conf "$(is test -e $conf)" \
        --argjson is_conf_public "$(is test -n "$(find -L $conf -perm -o=r 2>/dev/null)")" \
        --argjson has_log "$(is test -e /var/lib/cluster/identity)" \
        --argjson has_joined "$(is is_voter)" \
        --argjson knows_proofs "$(is knows_proofs)" \
        --argjson is_busy "$(is is_busy)" \
        --argjson has_keeper "$(is systemctl is-enabled xen-keeper)" \
        --argjson has_xendomains "$(is systemctl is-enabled xendomains)" \
        --argjson has_watchdog "$(is test -e /dev/watchdog-xen)" \
        --argjson has_alerts "$(is test -n "$(run-parts --test $alerts 2>/dev/null)")" \
        --argjson has_mailer "$(is command -v mail)" \
        --argjson has_backups "$(is test -e $backups)" \
        --argjson awaits_settings "$(is test -e $unfinished)" \
        --argjson cloud_init_may_rewrite_hosts "$(is may_cloud_init_rewrite_hosts)" \
        --arg kernel_fault "$(try_kernel || echo "$what: $how")" \
        --arg seen "$({ aoe-stat | awk '{ print $1 }'; basename -as .retired $labels/*.retired; } 2>/dev/null | xargs)" \
        --argjson has_guard "$([ -e $guard_file ] && is is_guarded || echo false)" \
        --arg transport "$([ ! -e $transport_file ] || xargs <$transport_file)" \
        --argjson is_converting "$(is test -e $transport_file.changing)" \
        --argjson is_storage_apart "$(is is_storage_apart)" \
        --argjson can_guard "$(is can_guard)" \
        --argjson has_grub "$(is command -v update-grub)" \
        --argjson grub_has_dom0_mem "$(is grep dom0_mem= /boot/grub/grub.cfg)" '$ARGS.named'
}

# try_seal ADDRESSES: prints how many milliseconds the seal's inquiries take, or why this host cannot be sealed.
try_seal() {
    [ -x /etc/cluster/seal ] || { echo '/etc/cluster/seal is not executable' && return; }
    began=$(date +%s%3N)
    if told=$(printf %s "$1" | /etc/cluster/seal try 2>&1); then echo $(($(date +%s%3N) - began)); else echo "$told" | tail -n 1; fi
}

# The extents that a rebuilt copy has left are nobody's data.
pv_facts() {
    vg-tool pvs --nolocking --segments --reportformat json --units b --nosuffix \
        -o vg_name,vg_attr,vg_extent_size,pv_uuid,pv_name,lv_name,pvseg_size | jq -n 'input.report[0].pvseg
        | map(select(.vg_attr | endswith("c"))) | group_by(.pv_uuid) | map(
            (.[0].vg_extent_size | tonumber) as $extent | map(select(.lv_name | test("^(\\[lost[0-9]+.*)?$") | not)) as $used
            | {id: .[0].pv_uuid, path: .[0].pv_name, group: .[0].vg_name, $extent,
                volumes: $used | map("\(.vg_name)/\(.lv_name | ltrimstr("[") | rtrimstr("]"))") | unique,
                used: ($used | map(.pvseg_size | tonumber * $extent) | add // 0)})'
}

# Prints each line of the table behind its address and its path, or behind two dashes.
table_lines() {
    [ ! -e $table ] || text $table | awk '{ line = $0; gsub(/"[^"]*"/, "-"); sub(/(^|[ \t])#.*/, ""); $0 = $0
        print (NF >= 4 ? "e" ($(NF - 3) + 0) "." ($(NF - 2) + 0) " " $NF : "- -"), line }'
}
without_export() { table_lines | awk -v address="$1" '$1 != address' | cut -d ' ' -f 3-; }

# disk_facts DISK KNOWN OWN-GROUP: refuses the disk unless it is blank, an earlier run has found it blank and exported it, it is
# in the local group OWN-GROUP, or it is the cluster's. KNOWN has a line with the id and the group of each of those.
disk_facts() {
    [ -b "$1" ] || die "$1: not a block device: see lsblk"
    needs_own "$1"
    disk=$(realpath "$1") known_disks=${2-} id=$(id_of "$1")
    group=$(echo "$known_disks" | awk -v id="$id" '$1 == id { print $2 }')
    is_local=false
    if [ -z "$group" ] && [ -n "${3-}" ] && [ "$(local_group_of "$disk")" = "$3" ]; then group=$3 is_local=true; fi
    address=$(table_lines | while read -r address path line; do
        [ "$(realpath -m -- "$path")" = "$disk" ] || continue
        # The disk may have got the name of a dead one. An interrupted run may be labelling it, so its id is read after the file.
        [ ! -e "$labels/$address.pv" ] || grep -qxF "$(id_of "$1")" "$labels/$address.pv" || continue
        case $group:$line in [!:]* | *"$mark") echo "$address" ;; esac
    done)
    outer=''
    [ "$(lsblk -dnro TYPE "$disk")" != lvm ] || vg-tool lvmconfig devices/scan_lvs 2>/dev/null | grep -q '=1$' || needs_plain_volume "$1"
    holds=$(signatures "$disk")
    case $group:$address:$holds in
        [!:]* | :e*:) ;;
        :e*:LVM2_member)
            id=$(id_of "$1")
            group=$(vg-tool pvs --nolocking --noheadings -o vg_name "$disk" | xargs)
            ;;
        *)
            own=$(local_group_of "$disk")
            needs_blank "$1" ${own:+"To keep them, begin the cluster on that host, with create --vg $own."}
            [ "$bytes" -ge 16777216 ] || refuse "$1: is smaller than 16 MiB"
            ;;
    esac
    { find -L /dev/disk -samefile "$disk" 2>/dev/null || :; } |
        jq -Rn --arg path "$disk" --arg address "$address" --arg group "$group" --arg how_to_format "$(how_to_format)" \
            --arg id "$id" --arg outer_group "$outer" --argjson is_local $is_local --argjson bytes "$(blockdev --getsize64 "$disk")" \
            --argjson sector "$(blockdev --getss "$disk")" '$ARGS.named + {links: [inputs]}'
}

# needs_plain_volume DISK: sets $outer to its group. Each boot must bring the volume back, and no write to it may need more room.
needs_plain_volume() {
    read -r outer outer_attr attr automatic <<END
$(vg-tool lvs --nolocking --noheadings -o vg_name,vg_attr,lv_attr,autoactivation "$(lsblk -dnrpo NAME "$disk")" 2>/dev/null)
END
    case $outer_attr in '' | *[cs]) refuse "$1: is no volume of a local group of this host" ;; esac
    # An exported volume may have got a snapshot since.
    case $address:$attr:$automatic in
        e*) ;;
        :[-rR]????????-:enabled) needs lvm lvm2 ;;
        :[-rR]*) refuse "$1: would not be activated at boot. Type: lvchange -kn $1; lvchange --setautoactivation y $1" ;;
        *) refuse "$1: is thin, cached, a snapshot or an origin: name a plain logical volume" ;;
    esac
}

# Most disks with sectors of 4096 bytes can be given smaller ones.
how_to_format() {
    if [ "$(lsblk -dnro TYPE "$disk")" = crypt ]; then
        echo 'cryptsetup has chosen them. To change them: cryptsetup reencrypt --sector-size 512 on the device below, if that has 512.'
        return
    fi
    whole=$(lsblk -nrpso NAME "$disk" | tail -n 1)
    held=$(groups_on "$whole")
    [ -z "$held" ] || { echo "To change them would erase $held, so use NVMe/TCP." && return; }
    case $whole in
        /dev/nvme*) command="nvme format --block-size=512 $whole (in nvme-cli)" ;;
        *) command="sg_format --format --size=512 $whole (SAS, in sg3-utils), or hdparm --set-sector-size 512 $whole (SATA)" ;;
    esac
    echo "To change them, which erases all of $whole: $command"
}

# source_for ADDRESS: prints this host's address on the way there, if there is a way.
source_for() { ip -j route get "$1" 2>/dev/null | jq -r '.[0].prefsrc // empty'; }

# try_ways 'FROM TO MTU PORT [TRANSPORT [member]]'...: an MTU or a PORT of - is not tried. Two Xen hosts have a TRANSPORT.
try_ways() {
    for way in "$@"; do
        read -r from to most port transport is_member <<END
$way
END
        if ip -j route get "$to" 2>/dev/null | jq -en 'input[0].gateway | not' >/dev/null 2>&1; then
            # A switch with spanning tree needs half a minute for a new link.
            await 60 "$to does not answer ping: check the cable, and its route back to $from" answers "$to" -I "$from"
        else
            answers "$to" -I "$from" -w 5 ||
                refuse "$to does not answer ping from $from: both need a route to the other, without NAT: see cluster-setup(8)"
        fi
        [ "$most" = - ] || try_size "$to" "$most" || refuse "$what. Type: $how"
        for port in ${port#-} ${transport:+$(host_ports "$transport")}; do
            # A member's nvme-disks opens this port only to the hosts of cluster.conf. xen-keeper tries it later.
            [ "$is_member:$port" != member:4420 ] || continue
            try_port "$to" "${port%:standby}" early || case $port in
                *:standby) echo "note: $what; only xen-standby needs it." ;;
                *) refuse "$what. Type: $how" ;;
            esac
        done
    done
}

# try_member FROM TO PORT: its daemon listens, so a refusal is a firewall's.
try_member() {
    try_ways "$1 $2 - -"
    try_port "$2" "$3" || refuse "$what. Type: $how"
}

# try_receivers ADDRESSES
try_receivers() {
    listens 8002 || return 0
    # The other host's daemon may be starting.
    for to in $1; do (await 5 '' try_port "$to" 8002) 2>/dev/null || try_port "$to" 8002 || refuse "$what. Type: $how"; done
}

configures() { grep -qsx "auto $1" $card_file; }
has_no_mtu() { configures "$1" && ! grep -q '^ *mtu ' $card_file; }
# may_configure NIC: refuses unless an address for the NIC would come back at each boot.
may_configure() {
    if ! command -v ifquery >/dev/null || ! grep -Eqs '^source.* (/etc/network/)?interfaces\.d/?\*?$' /etc/network/interfaces; then
        refuse "$1: give it an address yourself, because /etc/network/interfaces.d is not in use"
    elif ! configures "$1" && ifquery "$1" >/dev/null 2>&1; then
        refuse "$1: is in /etc/network/interfaces, but has no address: give it one there"
    fi
}

# ask_device AGENT OPTIONS: refuses unless the fence device says that its machine is on.
ask_device() {
    needs "$1" fence-agents
    said=$(printf %s "$2" | timeout 60 "$1" 2>&1) || case $? in
        2) refuse 'the fence device says that the power is off, so the device belongs to another machine' ;;
        124) refuse 'the fence device has not answered in a minute' ;;
        *) refuse "$1: $said" ;;
    esac
}

# Changing.

# set_address NIC ADDRESS/BITS: a new mainboard's NIC keeps the MTU of the former one.
set_address() {
    put_lines $card_file "$(printf 'auto %s\niface %s inet static\n    address %s\n' "$1" "$1" "$2"; grep -s '^ *mtu ' $card_file || :)"
    ifup --force "$1"
}

# Not every NIC can do that.
allow_jumbo() { ip link set "$1" mtu 9000 2>/dev/null || :; }
# keep_jumbo NIC ADDRESSES
keep_jumbo() {
    mtu=9000
    # Most NICs lose their link for a while with each change.
    for to in $2; do answers "$to" -w 60 && answers "$to" -w 2 -M 'do' -s 8972 || mtu=1500; done
    put_lines $card_file "$(grep -v '^ *mtu ' $card_file; [ $mtu = 1500 ] || echo "    mtu $mtu")"
    ip link set "$1" mtu $mtu
    for to in $2; do await 60 "$to does not answer ping any more" answers "$to"; done
}

# start_guard [LINE]
start_guard() {
    put_lines $guard_file "$(printf '%s\n' '# While this file exists, aoe-guard.service runs: see aoe-boot(8).' "$@")"
    quietly systemctl enable --now aoe-guard
}

put_hosts() { put 644 /etc/hosts "$1" iconv -f utf-8 -t latin1; }
# readdress OLD NEW
readdress() { put_hosts "$(iconv -f latin1 -t utf-8 /etc/hosts | awk -v old="$1" -v new="$2" '$1 == old { sub(old, new) } 1')
"; }
# The provider's user data overrides cloud.cfg.d, but not the file that CLOUD_CFG names. Since cloud-init 24.3, the second
# unit does the work.
stop_cloud_init_hosts() {
    for unit in cloud-init cloud-init-main; do
        put_lines /etc/systemd/system/$unit.service.d/fivenines.conf "$(printf '%s\n' '[Service]' "Environment=CLOUD_CFG=$cloud_file")"
    done
    put_lines $cloud_file 'manage_etc_hosts: false'
}
put_conf() {
    put_lines $unfinished '# cluster-setup has not finished with this node: type its command again.'
    put 600 $conf "$1"
}
hide_conf() { chmod go= $conf; }
# The exit status is 1 also if a node has not stored the file, and a new node never has.
update_conf() { printf %s "$1" | cluster-conf update - >&2 || [ "$(cluster-conf show)" = "$(printf %s "$1")" ]; }
record_test() { cluster-fence test -- "$1" >&2; }
prove_device() { result=$(cluster-fence test --really --yes -- "$1" 2>&1) || refuse "$(echo "$result" | tail -n 1)"; }
make_key() { [ -e "$1" ] || put 600 "$1" '' head -c 64 /dev/urandom; }
put_key() {
    [ ! -e "$1" ] || refuse "$1: another program has just created this key file"
    put 600 "$1" "$2" base64 -d
}

# Stopping comes first, because an enabled unit is the sign that this step is not done.
switch_off() { systemctl stop "$@" && systemctl disable "$@"; }

# set_dom0_mem XEN-OPTION
set_dom0_mem() {
    put_lines /etc/default/grub.d/fivenines.cfg "GRUB_CMDLINE_XEN=\"\$GRUB_CMDLINE_XEN $1\""
    quietly update-grub
    sync
    grep -q dom0_mem= /boot/grub/grub.cfg || die "update-grub has not put dom0_mem into grub.cfg: give Xen the option $1 yourself"
}

# Most boards have a watchdog too, and /dev/watchdog is the one whose driver was loaded first.
load_watchdog() {
    put_lines /etc/modules-load.d/fivenines.conf xen_wdt
    put_lines /etc/udev/rules.d/60-fivenines-watchdog.rules 'SUBSYSTEM=="watchdog", ATTR{identity}=="xen_wdt", SYMLINK+="watchdog-xen"'
    udevadm control --reload
    modprobe xen_wdt
    udevadm trigger --subsystem-match=watchdog
    await 60 'xen_wdt has made no device: see dmesg, or use --no-watchdog' test -e /dev/watchdog-xen
}

# add_export ADDRESS LINE
add_export() {
    old=$(without_export "$1")
    put_lines $table "$(printf '%s\n' ${old:+"$old"} "$2 $mark")"
}
# change_card OLD NEW
change_card() {
    put_lines $table "$(text $table | awk -v old="$1" -v new="$2" '{ for (i = 3; i < NF; i++) if ($i == old) $i = new; print }')"
    ! systemctl -q is-enabled aoe-boot || systemctl restart aoe-boot
}

start_units() {
    systemctl try-reload-or-restart "$(exporter)"
    systemctl start --no-block fivenines.target
}
await_vote() {
    await 180 'has not joined: see cluster-stat and journalctl -u cluster-join on that host; TCP port 5405 must be open' is_voter
    timeout 300 systemctl start fivenines.target || die 'fivenines.target does not start: see systemctl list-jobs on that host'
}

is_served() { served | grep -xF "$1"; }
is_seen() { aoe-discover && aoe-stat | awk -v name="$1" '$1 == name && $NF == "up" { up = 1 } END { exit !up }'; }
# await_disks OWN OTHERS: two lists of AoE addresses.
await_disks() {
    for name in $1; do await 60 "$name is not exported: see journalctl -u $(exporter) there" is_served "$name"; done
    hint='AoE needs one Ethernet segment, see aoe-sancheck'
    [ ! -e $transport_file ] || hint='see journalctl -u nvme-disks there'
    for name in $2; do await 60 "does not see $name: $hint" is_seen "$name"; done
}
