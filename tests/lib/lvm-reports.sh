# Sourced after lvm.sh by tests that compare what LVM2 and vg-tool print.
# shellcheck shell=sh disable=SC2154 # tmp is base.sh's
lvm2_of_debian_12

# same COMMAND...: both print the same on stdout, and end with the same status. A difference is shown at once, and
# `all_were_same' fails because of it.
same() {
    theirs=0 mine=0
    lvm "$@" --driverloaded n >"$tmp/theirs" 2>/dev/null </dev/null || theirs=$?
    vg-tool "$@" --driverloaded n >"$tmp/mine" 2>/dev/null </dev/null || mine=$?
    # LVM2 lets this line slip into its reports.
    if ! sed '/Retrying metadata scan/d' "$tmp/theirs" | diff - "$tmp/mine" || [ $mine != $theirs ]; then
        echo "^ ${name-} $* (exit status $theirs, ours $mine)" | cut -c -200
        differences=$((${differences-0} + 1))
    fi
}
all_were_same() { equal 'command lines with a difference' "${differences-0}" 0; }

# fields SET: the names that a set such as lv_all stands for, with commas.
fields() { vg-tool lvs -o help 2>&1 | awk -v set="($1)" '/^  [A-Z]/ { on = $NF == set; next } on { printf "%s,", $1 }'; }

# every_field: compares all fields of all groups, with a line for each field. LVM2 asks dmeventd for seg_monitor.
every_field() {
    same lvs -a --rows --separator '|' -o "$(fields lv_all)$(fields seg_all)" -o -seg_monitor
    same vgs --rows --separator '|' -o vg_all
    same pvs --rows --separator '|' --segments -o pv_all,pvseg_all,lv_name,segtype,seg_size,vg_name,vg_size
}
