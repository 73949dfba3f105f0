# Sourced by steps.sh: the functions that undo steps. Each must also work if its step never ran, or is undone already.
# shellcheck shell=sh disable=SC2154 # work is steps.sh's

# undo_step NUMBER
undo_step() {
    [ -s "$work/undo.$1" ] || return 0
    # Capture the output: the terminal may be gone, and a write error must not make the undo command fail.
    # shellcheck disable=SC1090 # written by at_end
    said=$(. "$work/undo.$1" 2>&1 </dev/null) || {
        say "the cleanup is incomplete: a step could not be undone: $(tr -d "'" <"$work/undo.$1" | sed 's/^ \(unless_kept \)*//'): $said"
        return 1
    }
    : >"$work/undo.$1"
}

undo_all() {
    last=0 undone=0
    while [ -e "$work/undo.$((last + 1))" ]; do last=$((last + 1)); done
    while [ "$last" -gt 0 ]; do
        undo_step "$last" || undone=1
        last=$((last - 1))
    done
    rm -rf "$work"
    return "$undone"
}

unless_kept() { [ -e "$work/kept" ] || "$@"; }

# end_group PID: kills the process and its process group, and waits until they have exited and so closed their files.
end_group() {
    kill -TERM "$1" "-$1" 2>/dev/null || :
    tries=0
    while kill -0 "-$1" 2>/dev/null && [ $((tries += 1)) -le 300 ]; do
        [ "$tries" != 50 ] || kill -KILL "-$1"
        sleep 0.1
    done
}

# end_process PID SIGNAL SECONDS: gives the leader of a process group that long to clean up, and then kills the group. A
# zombie counts as ended, because its parent may be waiting for this function.
end_process() {
    kill "-$2" "$1" 2>/dev/null || return 0
    tries=0
    while grep -qs '^State:.[^Z]' "/proc/$1/status" && [ $((tries += 1)) -le $(($3 * 10)) ]; do sleep 0.1; done
    kill -KILL "-$1" 2>/dev/null || :
}

# unmount DIRECTORY: unmounts the directory and everything that is mounted below it.
unmount() {
    listed=$(findmnt -rno TARGET) || return
    printf '%s\n' "$listed" | sort -r | while read -r mounted; do
        case $mounted in "$1" | "$1"/*) umount "$mounted" || exit ;; esac
    done
}

# remove_mount DIRECTORY
remove_mount() { unmount "$1" && { [ ! -d "$1" ] || rmdir "$1"; }; }

# stop_array DEVICE: stops the md array. Also removes its link in /dev/md, which mdadm leaves behind without udev.
stop_array() {
    [ ! -b "$1" ] || [ ! -e "/sys/block/$(basename "$(readlink -f "$1")")" ] || mdadm --quiet --stop "$1" || return
    [ ! -L "$1" ] || rm -f "$1"
}

# blank_disk DISK PARTITION...
blank_disk() {
    disk=$1
    shift
    for partition in "$@"; do
        [ ! -b "$partition" ] || wipefs -q -a "$partition" || return
    done
    dd if=/dev/zero of="$disk" bs=1M count=1 conv=fsync status=none && wipefs -q -a -f "$disk" && blockdev --rereadpt "$disk"
}

# remove_tagged TAG: removes the volumes with this tag. The tag protects other volumes that have the same name.
remove_tagged() {
    listed=$(VG_TOOL_PLAIN=1 vg-tool lvs --noheadings -o lv_full_name,lv_tags) || return
    # shellcheck disable=SC2046 # names of volumes
    set -- $(echo "$listed" | awk -v tag="$1" 'index("," $2 ",", "," tag ",") { print $1 }')
    [ $# = 0 ] || vg-tool lvremove -q -f "$@"
}

# unenroll DOMAIN: ignores exit status 1 of xen-domctl, which means that the domain is not enrolled.
unenroll() { xen-domctl unenroll "$1" || [ $? = 1 ]; }
