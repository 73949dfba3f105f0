# Sourced by the scripts of this folder, which run on a lab host: a group v on its first data disk.
# shellcheck shell=sh
set -eu
export LVM_SUPPRESS_FD_WARNINGS=1
cd /run

fail() {
    echo "FAIL: $*" >&2
    exit 1
}
equal() { [ "$2" = "$3" ] || fail "$1: got '$2', wanted '$3'"; }

# refused TEXT COMMAND...: vg-tool ends with 5 and says this.
refused() {
    text=$1 status=0
    shift
    vg-tool "$@" >out 2>err </dev/null || status=$?
    { [ "$status" = 5 ] && grep -q "$text" err; } || fail "$*: exit status $status: $(cat err)"
}

# calls_of COMMAND...: runs vg-tool, and prints its calls that change something, by the names of calls.c.
calls_of() {
    LD_PRELOAD=/run/volumes/calls.so vg-tool "$@" >out 2>&1 || fail "$*: $(cat out)"
    grep -qE '^(suspend|resume|remove|rename):' calls || fail "$*: calls.c has seen no device change"
    cat calls
}

# killed_at CALL COMMAND...: vg-tool dies before that call.
killed_at() {
    fatal=$1 status=0
    shift
    { KILL_AT=$fatal LD_PRELOAD=/run/volumes/calls.so vg-tool "$@" || status=$?; } >out 2>&1
    [ "$status" = 137 ] || fail "$*: exit status $status before $fatal: $(cat out)"
}

# counts CALLS: such as "2 load 3 write".
counts() { echo "$1" | cut -d : -f 1 | sort | uniq -c | xargs; }

# lvm2 COMMAND...: Debian's, without its monitor.
lvm2() {
    verb=$1
    shift
    lvm "$verb" --config 'activation/monitoring=0' "$@"
}

# put VOLUME WORD: writes the word into the volume's second block. got VOLUME: reads it.
put() { echo "$2" | dd of="/dev/v/$1" bs=4096 seek=1 conv=sync,fsync oflag=direct status=none; }
got() { dd if="/dev/v/$1" bs=4096 skip=1 count=1 iflag=direct status=none | tr -d '\0'; }
column() { vg-tool lvs -a --noheadings -o "$2" "v/$1" | xargs; }
devices() { dmsetup info -c --noheadings -o name --sort name | xargs; }

# new_group EXTENT-SIZE [CLUSTERED]: a new, empty group, whatever an earlier script has left.
new_group() {
    dmsetup remove_all
    rm -rf /dev/v /dev/mapper/v-* /run/lock/lvm/U_*
    dd if=/dev/zero of=/dev/vdb bs=1M count=1 oflag=direct status=none
    vg-tool vgcreate -q -c "${2:-n}" -s "$1" v /dev/vdb
}
