# Sourced by node-layout, and a part of cluster-setup: neither takes a disk that holds anything.
# shellcheck shell=sh

# signatures DISK: prints the kinds of file systems, partition tables and the like that are on it.
signatures() { found=$(wipefs --noheadings --output TYPE "$1") && echo "$found" | sort -u | xargs; }

# needs_blank DISK: refuses the block device unless it is blank and unused. Sets $disk to its real path, and $bytes.
needs_blank() {
    disk=$(realpath "$1")
    listed=$(lsblk -bnro RO,SIZE,MOUNTPOINT "$disk")
    read -r is_read_only bytes mounted <<END
$listed
END
    [ "$is_read_only" = 0 ] || die "$1: is read-only"
    [ -z "$mounted" ] || refuse "$1: is mounted on $mounted"
    # aoe-vblade locks a disk that it exports. Wait a second, because udev also locks a disk briefly.
    flock -w 1 "$disk" true || refuse "$1: is in use by a program"
    holds=$(signatures "$disk")
    [ -n "$holds" ] || [ "$listed" = "0 $bytes " ] || refuse "$1: has partitions or is in use: see lsblk $disk"
    [ -n "$holds" ] || cmp -s -n 1048576 "$disk" /dev/zero || holds='data of an unknown kind'
    [ -z "$holds" ] ||
        refuse "$1: holds $holds. To destroy what is on it: wipefs -a $disk && dd if=/dev/zero of=$disk bs=1M count=1"
}
