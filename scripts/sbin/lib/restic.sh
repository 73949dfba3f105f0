# Sourced by domu-backup and domu-restore: restic as the place for backups. Each backup is a restic snapshot of one file,
# NAME.backup, with the cluster's name as its host.
# shellcheck shell=sh disable=SC2154,SC2034,SC2016 # variables are shared with the programs; jq has its own
settings=/etc/default/domu-backup

# Exports the variables of $settings. They go through a pipe, because every user can read command lines.
read_settings() {
    assignments=$(text "$settings")
    printf '%s\n' "$assignments" | sh -n || die "$settings: correct its syntax"
    set -a
    eval "$assignments"
    set +a
}

use_restic() {
    [ -n "${RESTIC_REPOSITORY-}${RESTIC_REPOSITORY_FILE-}" ] || [ ! -e "$settings" ] || read_settings
    [ -n "${RESTIC_REPOSITORY-}${RESTIC_REPOSITORY_FILE-}" ] || die "set RESTIC_REPOSITORY in $settings: see domu-backup(8)"
    [ -n "${RESTIC_PASSWORD_FILE-}${RESTIC_PASSWORD_COMMAND-}${RESTIC_PASSWORD-}" ] ||
        die "set RESTIC_PASSWORD_FILE beside RESTIC_REPOSITORY: see domu-backup(8)"
    needs restic restic
}

# Sets $cluster to its name. cluster-stat also prints that when it exits with 1.
find_cluster() {
    answer=$(cluster-stat --json) || [ -n "$answer" ]
    cluster=$(printf '%s\n' "$answer" | jq -r .cluster)
}

# start_restic INPUT OUTPUT ARGUMENT...: starts it in the background. Only SIGINT makes restic 0.14 remove its lock.
start_restic() {
    restic_input=$1 restic_output=$2
    shift 2
    setsid restic "$@" <"$restic_input" >"$restic_output" 4>&- 7>&- 9>&- &
    restic_job=$!
    at_end end_process "$restic_job" INT 5
    restic_step=$step
}

# Returns restic's exit status.
await_restic() {
    ended=0
    wait "$restic_job" || ended=$?
    : >"$work/undo.$restic_step"
    return "$ended"
}

# open_restic FILE TAGS: what is written to descriptor 5 becomes FILE in the repository, but only after close_restic.
open_restic() {
    find_cluster
    mkfifo "$work/stream"
    # restic takes the end of its input for the end of a good backup. So a second writer keeps the pipe open, even if this
    # script is killed. The rollback ends restic first.
    setsid sleep 2000000000 >"$work/stream" 4>&- 7>&- 9>&- &
    at_end end_process $! KILL 0
    writer_step=$step writer=$!
    start_restic "$work/stream" /dev/null backup --quiet --force --stdin --stdin-filename "$1" --host "$cluster" --tag "$2"
    exec 5>"$work/stream"
    # If restic fails, a write has to fail with a message.
    trap : PIPE
}

# Call it when descriptor 5 is closed.
close_restic() {
    kill -KILL "$writer"
    wait "$writer" 2>/dev/null || :
    : >"$work/undo.$writer_step"
    await_restic || die 'restic has not stored the backup'
}

# list_backups [NAME]: prints a line of JSON for each backup of a domain, the oldest one first.
list_backups() {
    answer=$(restic snapshots --no-lock --json --tag domu-backup) || die 'restic cannot list the backups'
    printf '%s\n' "$answer" | jq -c --arg name "${1-}" '.[]? | (.paths[0] | capture("\\A/(?<name>[\\w.+-]+)[.]backup\\z"))
        + {id: .id[:8], time: (.time | sub("[.][0-9]+"; "")), cluster: .hostname, nightly: any(.tags[]; . == "nightly")}
        | select($name == "" or .name == $name)'
}

# find_backup NAME[@ID]: sets $snapshot and $stored to restic's names for the backup and its file.
find_backup() {
    stored=${1%%@*}.backup
    answer=$(list_backups "${1%%@*}")
    snapshot=$(printf '%s\n' "$answer" | jq -rs --arg wanted "$1" 'map(select($wanted == (.name, "\(.name)@\(.id)")))
        | if (unique_by(.cluster) | length) > 1 then "several" else last.id // "none" end')
    case $snapshot in
        none) refuse "$1: restic has no such backup: see domu-restore --list" ;;
        several) refuse "$1: several clusters have backups of that name: name one of domu-restore --list $1" ;;
    esac
}

# read_restic [OPTION]: makes the backup of find_backup the standard input.
read_restic() {
    rm -f "$work/stream"
    mkfifo "$work/stream"
    start_restic /dev/null "$work/stream" dump --quiet "$@" "$snapshot" "/$stored"
    exec <"$work/stream"
}

# Ends the restic of read_restic, if there is one. Its status does not matter, because a backup has checksums.
end_reading() {
    [ -n "$restic" ] || return 0
    exec </dev/null
    await_restic || :
}
