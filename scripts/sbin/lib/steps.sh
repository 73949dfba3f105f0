# Sourced after words.sh by programs that work in steps, and take them back if they cannot finish.
#
# Before a step, the program notes how it is taken back. The notes are files in $work, so that a second process can
# carry them out if the program is killed with SIGKILL.
# shellcheck shell=sh disable=SC2154 # lib is the program's, the others are words.sh's
# shellcheck source=undo.sh
. "$lib/undo.sh"

# begin_steps: makes the folder $work, and starts the second process.
begin_steps() {
    work=$(mktemp -d) step=0 job=
    trap end_steps EXIT
    trap 'failure=129; exit 1' HUP
    trap 'failure=130; exit 1' INT
    trap 'failure=141; exit 1' PIPE
    trap 'failure=143; exit 1' TERM
    # The lock is free when the program has ended, and so has the command that it was waiting for.
    exec 9>"$work/alive"
    flock 9
    # shellcheck disable=SC2016 # for that shell
    { setsid sh -c 'trap "" HUP INT PIPE TERM; flock 8; work=$2; . "$1/words.sh"; . "$1/undo.sh"; undo_all' \
        "$program" "$lib" "$work" 9>&- >/dev/null & } 8<"$work/alive"
}

end_steps() {
    status=$?
    trap '' HUP INT PIPE TERM
    set +e
    # Only this shell can wait for its child.
    [ -z "$job" ] || end_group "$job"
    undo_all || exit 2
    [ "$status" = 0 ] || exit "$failure"
}

# at_end COMMAND...: it runs however the program ends, the last one first. `undo_step $step' runs it sooner.
at_end() {
    quote "$@"
    step=$((step + 1))
    printf '%s\n' "$quoted" >"$work/undo.$step"
}

# on_failure COMMAND...: the same, unless the program gets as far as keep_all.
on_failure() { at_end unless_kept "$@"; }
keep_all() { : >"$work/kept"; }

# long COMMAND...: runs a program that takes long. The shell would see a signal only when the program has ended, and the
# program's children would go on. So it gets a process group of its own, which is ended first.
long() {
    { setsid "$@" <&8 8<&- 9>&- & } 8<&0
    job=$! ended=0
    at_end end_group "$job"
    wait "$job" || ended=$?
    [ "$ended" = 0 ] || end_group "$job"
    job=
    : >"$work/undo.$step"
    return "$ended"
}

# copy LABEL BYTES FROM TO: see the program of that name. Sets $sum.
copy() {
    long "$lib/copy" "$program: $1" "$2" "$3" "$4" "$work/sum" || return
    # shellcheck disable=SC2034 # for the caller
    read -r sum _ <"$work/sum" || :
}
