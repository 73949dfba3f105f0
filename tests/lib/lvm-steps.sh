# Sourced after lvm.sh by tests that run a command several times from the same state of the disks.
# shellcheck shell=sh disable=SC2154,SC2034 # variables are shared with the tests

# With this layout, a disk's label and metadata are in its first 128 KiB.
small='--metadatasize 124k --dataalignment 128k'

# save, load: keeps the labels and metadata of all disks, and writes them back.
save() {
    for one in $disks; do dd if="$one" of="$tmp/${one##*/}.saved" bs=128k count=1 status=none iflag=direct; done
}
load() {
    for one in $disks; do dd if="$tmp/${one##*/}.saved" of="$one" bs=128k status=none oflag=direct; done
    loaded
}
# loaded: a test with a cluster takes the cluster's records back as well.
loaded() { :; }

# state TOOL: the groups and their volumes, as `ours' or `lvm2' sees them.
state() {
    $1 lvs --noheadings --separator ' ' -o vg_name,vg_attr,vg_tags,pv_count,lv_name,lv_tags,seg_pe_ranges 2>/dev/null
}

# killed COMMAND...: kills vg-tool before each of its writes to the disks. What is left must be the state before the
# command or after it, for each of $readers, and `settle' must succeed. In the end the command has run completely.
readers='ours lvm2' fewest=4
killed() {
    save
    old=$(state ours)
    ours "$@" >"$tmp/out" 2>&1 || fail "$*: $(cat "$tmp/out")"
    new=$(state ours)
    write=1
    while :; do
        load
        ended=0
        strace -qq -o "$tmp/trace" -e trace=pwrite64 -e inject=pwrite64:signal=KILL:when="$write" \
            vg-tool "$@" --driverloaded n >"$tmp/out" 2>&1 || ended=$?
        [ "$ended" != 0 ] || break
        [ "$ended" = 137 ] || fail "$*: write $write: exit status $ended: $(cat "$tmp/out")"
        for tool in $readers; do
            seen=$(state "$tool") || fail "$*: write $write: $tool fails"
            [ "$seen" = "$old" ] || [ "$seen" = "$new" ] || fail "$*: write $write: $tool sees '$seen'"
        done
        settle >"$tmp/out" 2>&1 || fail "$*: write $write: no change after the crash: $(cat "$tmp/out")"
        write=$((write + 1))
    done
    [ "$write" -ge "$fewest" ] || fail "$*: only $((write - 1)) writes"
    equal "$*: in the end" "$(state ours)" "$new"
}

# settle: the next change after a crash.
settle() { vg-tool lvcreate -an -l 1 -n next "$(vg-tool vgs --noheadings -o vg_name | tr -d ' ')"; }

# heard TOOL COMMAND...: what the command prints, and its exit status. LVM2 repeats its warnings about the disks.
heard() {
    ended=0
    "$@" >"$tmp/out" 2>"$tmp/err" </dev/null || ended=$?
    cat "$tmp/out"
    grep -v -e "^  WARNING: Couldn't find device" -e 'Failed to check for active volumes' "$tmp/err" || :
    echo "exit status $ended"
}

# refused COMMAND...: LVM2 and vg-tool refuse it with the same words and the same exit status.
refused() {
    heard lvm2 "$@" >"$tmp/theirs"
    [ "$ended" != 0 ] || fail "LVM2 accepts: $*"
    heard ours "$@" >"$tmp/mine"
    diff -u "$tmp/theirs" "$tmp/mine" || fail "$*"
}

# both COMMAND...: from the same disks, LVM2 and vg-tool print the same and leave the same. The disks stay as vg-tool
# left them, so LVM2 has to read that in the next step. With $results_only, warnings are not compared.
both() {
    save
    for tool in lvm2 ours; do
        [ "$tool" = lvm2 ] || load
        {
            if [ -n "${results_only-}" ]; then
                heard $tool "$@" | grep -v -e WARNING -e '^  See '
            else
                heard $tool "$@"
            fi
            state ours
            vg-tool pvs -o +pv_in_use,pv_mda_count 2>&1
        } >"$tmp/$tool.step"
    done
    diff -u "$tmp/lvm2.step" "$tmp/ours.step" || fail "$*"
}

# denied TEXT COMMAND...: vg-tool refuses it with this text, and changes nothing.
denied() {
    text=$1
    shift
    old=$(state ours)
    fails 5 ours "$@"
    grep -q -e "$text" "$tmp/err" || fail "$*: $(cat "$tmp/err")"
    equal "after $*" "$(state ours)" "$old"
}

# only DISK...: from now on both programs see only these disks.
only() {
    disks=$*
    lvm_conf ''
}

# bytes: a checksum of all disks, backups and archives.
bytes() { find "$tmp"/*.img "$LVM_SYSTEM_DIR" -type f -exec cksum {} + | sort; }

# untouched TOOL STATUS COMMAND...: the command ends with this status, and writes no byte.
untouched() {
    tool=$1 wanted=$2 before=$(bytes)
    shift 2
    fails "$wanted" "$tool" "$@" </dev/null
    equal "after $tool $*" "$(bytes)" "$before"
}

# kept TEXT COMMAND...: LVM2 and vg-tool refuse it with this text, and write no byte.
kept() {
    text=$1
    shift
    for program in lvm2 ours; do
        untouched $program 5 "$@"
        grep -q -e "$text" "$tmp/err" || fail "$program $*: $(cat "$tmp/err")"
    done
}

# field COMMAND...: a report of vg-tool, on one line.
field() { ours "$@" --noheadings 2>/dev/null | xargs; }
