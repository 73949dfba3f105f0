# Sourced after three-hosts.sh: disks that half work, and volumes whose bytes are known.
# shellcheck shell=sh disable=SC2154,SC2016,SC2034 # tmp and LAB_DIR are the other libraries'; commands for the hosts
disk_size=192M dead_seconds=8

# shellcheck disable=SC2120 # more options for lab up are optional
flawed_hosts() {
    three_hosts --flaws "$@"
    for host in $hosts; do on "$host" sync; done
    on node1 'vg-tool vgcreate vg /dev/vdc /dev/etherd/e0.2 /dev/etherd/e0.3'
    # No two sectors of the pattern are equal.
    seq -f '%15.0f' $((12 << 16)) >"$tmp/pattern"
    gzip -1 <"$tmp/pattern" >"$tmp/pattern.gz"
    "$LAB" push node1 "$tmp/pattern.gz" /var/
}

# disk HOST: the name of that host's disk on node1.
disk() { if [ "$1" = node1 ]; then echo /dev/vdc; else echo "/dev/etherd/e0.${1#node}"; fi }
flaws() { echo "$LAB_DIR/$1/vdc.flaws"; }
# up_host: the first host that is on.
up_host() { "$LAB" status | awk '$2 == "on" { print $1; exit }'; }
# vg COMMAND: vg-tool on node1.
vg() { on node1 "vg-tool $*"; }

# a_volume NAME HOST...: 12 MiB of the pattern, with a leg on each host. It is active on node1, behind gates.
a_volume() {
    volume=$1 places=
    shift
    for host; do places="$places $(disk "$host")"; done
    on node1 "set -e; vg-tool lvcreate -qq -y -m $(($# - 1)) -n $volume -L 12M vg $places; vg-tool lvchange --gate vg/$volume
        zcat /var/pattern.gz | dd of=/dev/vg/$volume bs=1M iflag=fullblock oflag=direct conv=fsync status=none"
    [ $# = 1 ] || has_legs "$volume" "$@"
}
# has_legs VOLUME HOST...: waits until the record has these. `old:' marks a stale one.
has_legs() {
    volume=$1
    shift
    wait_for 180 are_on "$(up_host)" "$volume" "$(printf '%s\n' "$@" | sort | xargs)"
}

# a_guest NAME VOLUME...: a guest with these disks runs on node1. It mounts the first one, if that has a file system.
a_guest() {
    guest=$1 disks='' letters='a b c'
    shift
    for volume; do
        disks="$disks'phy:vg/$volume,xvd${letters%% *},w'," letters=${letters#* }
        vg lvchange -an "vg/$volume"
    done
    printf 'name = "%s"\nkernel = "/boot/vmlinuz-xenU"\nmemory = 64\ndisk = [%s]\n' "$guest" "$disks" |
        on node1 "cat >/etc/xen/$guest.cfg; xen-domctl create $guest"
}

# segments HOST LV: the start and the length in bytes of each segment on that host's disk, for the volume or its legs' data.
segments() {
    on "$(up_host)" 'vg-tool pvs --segments --noheadings --separator : -o pv_host,lv_name,seg_start_pe,pvseg_start,pvseg_size' 2>/dev/null |
        tr -d ' []' | sort -t : -k 3n | awk -F : -v host="$1" -v own="$(up_host)" -v name="^$2(_rimage_[0-9]+)?\$" '
            ($1 == "" ? own : $1) == host && $2 ~ name { printf "%.0f %.0f\n", 1048576 + $4 * 4194304, $5 * 4194304 }'
}
# spoil HOST LV BYTE: the sector there cannot be read until it is written.
spoil() {
    segments "$1" "$2" | awk -v at="$3" '!done && at < $2 { print $1 + at; done = 1 } { at -= $2 }' >"$tmp/byte"
    [ -s "$tmp/byte" ] || fail "$2 has no byte $3 on $1"
    touch "$(flaws "$1")/bad-$(cat "$tmp/byte")"
}
is_flawless() { [ -z "$(find "$LAB_DIR"/node*/vdc.flaws -type f)" ]; }

# bytes_on HOST LV: what is durable on that host's disk.
bytes_on() {
    segments "$1" "$2" | while read -r start length; do
        dd if="$LAB_DIR/$1/vdc.img" bs=1M iflag=skip_bytes,count_bytes skip="$start" count="$length" status=none
    done
}
# other_sectors: the byte at which each sector of standard input begins that differs from the pattern. Each must be zeros.
other_sectors() {
    cmp -l - "$tmp/pattern" 2>&1 | awk '$2 != 0 && !wrong { wrong = $0 } !wrong { print int(($1 - 1) / 512) * 512 } END { if (wrong) print "wrong:", wrong }' |
        uniq | head | xargs
}
# has_pattern LV ZEROS HOST...: each host's copy has the pattern, except in the sectors at the bytes ZEROS.
has_pattern() {
    volume=$1 zeros=$2
    shift 2
    for host; do
        on "$host" 'sync /dev/vdc'
        equal "the sectors of $volume on $host that differ" "$(bytes_on "$host" "$volume" | other_sectors)" "$zeros"
    done
}
# reads LV BYTE: the page with that byte, on node1.
reads() { "$LAB" exec -n --timeout 60 node1 dd if="/dev/vg/$1" of=/dev/null bs=4k skip=$(($2 / 4096)) count=1 iflag=direct status=none; }
fails_to_read() { if reads "$@"; then fail "byte $2 of $1 can be read"; else equal 'status of the read' $? 1; fi; }
# reads_pattern LV: all of the pattern can be read there on node1.
reads_pattern() {
    equal "what $1 reads" "$("$LAB" exec -n --timeout 120 node1 sh -c "dd if=/dev/vg/$1 bs=256k count=48 iflag=direct status=none | cksum")" "$(cksum <"$tmp/pattern")"
}

findings() { on "$(up_host)" 'cluster-stat --check --json' | jq -c '.findings[]'; }
has_finding() { findings | jq -r '"\(.level) \(.cause): \(.what)"' | grep -- "$1"; }
finds() { wait_for 90 has_finding "$1"; }
# follow_advice: types each command that cluster-stat offers, as it is printed, and agrees to its question. The report of a failed
# flush names in its text what ends it.
follow_advice() {
    findings | jq -r '(.command // empty), (.what | match("vg-tool lvchange --clear-unflushed .*").string),
        "on \(.node): rm \(.what | match("/run/vg-keeper/unflushed").string)"' | sort -u | while IFS= read -r advice; do
        host=$(up_host)
        case $advice in on\ node?:*) host=${advice#on } host=${host%%:*} advice=${advice#*: } ;; esac
        case $advice in *dmesg | *NEW* | *HOST* | *AGENT* | *UNUSED-GUEST | man\ * | 'vg-tool pvs'* | 'vg-tool lvs'*) continue ;; esac
        echo "    typed on $host: $advice"
        echo y | on "$host" "$advice" 2>&1 | sed 's/^/        /'
    done
}
is_well() { on "$(up_host)" 'cluster-stat --check'; }
# is_well_by_advice: follows the advice if it is not well. $tmp/typed gets what that prints.
is_well_by_advice() { is_well >/dev/null || { follow_advice >>"$tmp/typed" && false; }; }
# is_removed LV...: and with them nothing is wrong any more.
is_removed() {
    mirrors_hold
    for volume; do vg lvremove -qq -y "vg/$volume"; done
    wait_for 90 is_well
}
# resyncs_take KIB: md's limit on all hosts, in KiB a second.
resyncs_take() { for host in $hosts; do on "$host" "modprobe raid1; echo $1 | tee /proc/sys/dev/raid/speed_limit_m*" >/dev/null; done; }
# revive_disk HOST: the dead disk works again.
revive_disk() { rm "$(flaws "$1")/dead"; }
