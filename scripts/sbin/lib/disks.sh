# Sourced by node-layout, and a part of cluster-setup: neither takes a disk that holds anything.
# shellcheck shell=sh

# signatures DISK: prints the kinds of file systems, partition tables and the like that are on it.
signatures() { found=$(wipefs --noheadings --output TYPE "$1") && echo "$found" | sort -u | xargs; }

# id_of DISK: prints its id, if it is a physical volume.
id_of() { blkid -p -n LVM2_member -o value -s UUID "$1" 2>/dev/null || :; }

# needs_own DISK: refuses another host's disk. Over NVMe/TCP that looks like an SSD, and may have the name of a dead one.
needs_own() {
    numbers=$(stat -Lc '%t %T' "$1")
    for note in "/run/nvme-disks/$((0x${numbers% *})):$((0x${numbers#* }))"=*; do
        [ ! -e "$note" ] || refuse "$1: is a disk of $(echo "$note" | cut -d + -f 2), over the network: see lsblk -o +MODEL,SERIAL"
    done
    [ "${numbers% *}" != 98 ] || refuse "$1: is another host's disk, over AoE"
}

# is_clusters DISK: it has a cluster's data. cluster-setup has the ids of its cluster's disks in $known_disks.
is_clusters() {
    label=$(id_of "$1")
    [ -n "$label" ] || return 1
    if [ -n "${known_disks+set}" ]; then echo "$known_disks" | grep -qF -- "$label"; else head -c 1048576 "$1" | grep -aq '"CLUSTERED"'; fi
}

# local_group_of DISK: prints the name of its volume group, unless that is clustered.
local_group_of() { vg-tool pvs --nolocking --noheadings -o vg_name,vg_attr "$1" 2>/dev/null | awk 'NF == 2 && $2 !~ /c$/ { print $1 }'; }

# groups_on DISK: names the volume groups on it or in its parts, with their volumes.
groups_on() {
    for part in $(lsblk -nrpo NAME "$1"); do
        [ -z "$(id_of "$part")" ] || vg-tool pvs --nolocking --noheadings -o vg_name "$part" 2>/dev/null || echo '?'
    done | sort -u | while read -r held_group; do
        case $held_group in
            '') ;;
            '?') echo 'a volume group that vg-tool cannot list' ;;
            *) echo "the volume group $held_group ($(vg-tool lvs --nolocking --noheadings -o lv_name "$held_group" 2>/dev/null | xargs | sed 's/^$/no volumes/'))" ;;
        esac
    done | paste -sd , | sed 's/,/, and /g'
}

# needs_blank DISK [ADVICE-FOR-VOLUMES]: refuses the block device unless it is blank and unused. Sets $disk to its real path, and $bytes.
needs_blank() {
    disk=$(realpath "$1")
    needs_own "$1"
    for part in $(lsblk -nrpo NAME "$disk"); do
        ! is_clusters "$part" || refuse "$1: has the cluster's data in $part. To go on with that data, see replace in cluster-setup(8)"
    done
    listed=$(lsblk -bnro RO,SIZE,MOUNTPOINT "$disk")
    read -r is_read_only bytes mounted <<END
$listed
END
    [ "$is_read_only" = 0 ] || die "$1: is read-only"
    [ -z "$mounted" ] || refuse "$1: is mounted on $mounted"
    # aoe-vblade locks a disk that it exports. Wait a second, because udev also locks a disk briefly.
    flock -w 1 "$disk" true || refuse "$1: is in use by a program"
    holds=$(signatures "$disk")
    held=$(groups_on "$disk")
    [ -z "$held" ] || holds=$held
    [ "$holds" != crypto_LUKS ] || refuse "$1: is encrypted: open it with cryptsetup, and name its device in /dev/mapper"
    [ -n "$holds" ] || [ "$listed" = "0 $bytes " ] || refuse "$1: has partitions or is in use: see lsblk $disk"
    [ -n "$holds" ] || cmp -s -n 1048576 "$disk" /dev/zero || holds='data of an unknown kind'
    # The number in /dev/dm-N may be another volume's by the time that this is typed.
    case $disk in /dev/dm-*) named=$(lsblk -dnrpo NAME "$disk") ;; *) named=$disk ;; esac
    [ -z "$holds" ] ||
        refuse "$1: holds $holds. ${2:+$2 }To destroy what is on it: wipefs -a $named && dd if=/dev/zero of=$named bs=1M count=1"
}
