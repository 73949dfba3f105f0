# Sourced after restic.sh by domu-backup: its option --all.
# shellcheck shell=sh disable=SC2154,SC2034 # variables are shared with the program
memory=/var/lib/domu-backup
# restic prunes only while no host writes to the repository, and version 0.14 cannot wait for that. This lock can.
repository_lock=domu-backup

# use_restic skips $settings if the environment names a repository. KEEP, SKIP and AT count all the same, unless the
# environment has them too: the default of KEEP would remove backups that the admin wants to keep.
# shellcheck disable=SC2120 # it sets its own arguments
read_rules() {
    [ -n "${RESTIC_REPOSITORY-}${RESTIC_REPOSITORY_FILE-}" ] && [ -e "$settings" ] || return 0
    answer=$(read_settings >&2; quote "${KEEP-}" "${SKIP-}" "${AT-}"; printf %s "$quoted")
    eval "set -- $answer"
    : "${KEEP:=$1}" "${SKIP=$2}" "${AT:=$3}"
}

# Sets $night to the last time at which the clock showed $AT.
find_night() {
    case ${AT:=01:00} in [01][0-9]:[0-5][0-9] | 2[0-3]:[0-5][0-9]) ;; *) die "AT=$AT: not a time of day, such as 01:00" ;; esac
    # This counts from noon, because $AT itself may not exist when summer time begins.
    after_noon=$(((1${AT%:*} - 112) * 3600 + (1${AT#*:} - 100) * 60))
    noon=$(date -d 12:00 +%s)
    [ $((noon + after_noon)) -le "$(date +%s)" ] || noon=$(date -d "$(date -d @$((noon - 86400)) +%F) 12:00" +%s)
    night=$((noon + after_noon))
}

# Sets $name to a domain that is due, and was not tried yet. It asks each time, because domains come and go meanwhile.
find_next() {
    # shellcheck disable=SC2086 # a list of names
    due=$(xen-domctl backup-due -- "$night" ${SKIP-}) || exit
    for name in $due; do
        case " $tried " in *" $name "*) ;; *) return 0 ;; esac
    done
    return 1
}

# Removes the locks of restic processes that have died. If that fails, no guest is paused for a backup that cannot work.
open_repository() {
    [ -n "$is_open" ] || long restic unlock --quiet || die 'restic cannot open the repository'
    is_open=1
}

# Saves what a new host needs in order to take the place of this one: each night, and when the list of domains has changed.
save_host() {
    xen-domctl restore-script >"$memory/restore-all"
    stamp=$(echo "$night ${RESTIC_REPOSITORY-}" | cat - "$memory/restore-all" | cksum)
    [ "$stamp" != "$(cat "$memory/saved" 2>/dev/null)" ] || return 0
    open_repository
    xen-domctl boot-files >"$work/boot-files"
    set -- "${memory#/}/restore-all"
    # A kernel may be a link, such as /vmlinuz.
    {
        printf '%s\n' /etc/cluster /etc/hosts /etc/lvm/lvm.conf /etc/lvm/backup /etc/network /etc/xen
        cut -f 1 "$work/boot-files" | while read -r path; do printf '%s\n' "$path" "$(readlink -f "$path")"; done
    } | sort -u >"$work/paths"
    while read -r path; do [ ! -e "$path" ] || set -- "$@" "${path#/}"; done <"$work/paths"
    tar -C / -cf "$work/host.tar" -- "$@"
    long clvm-lock --shared "$repository_lock" -- restic backup --quiet --force --stdin --stdin-filename "$(uname -n).tar" \
        --host "$cluster" --tag domu-backup,nightly <"$work/host.tar" || die "this host's own files are not backed up"
    echo "$stamp" >"$memory/saved"
}

# While another host makes a backup, this does nothing: the host that finishes last prunes for all.
prune() {
    [ "${KEEP:=--keep-daily 7 --keep-weekly 4 --keep-monthly 6}" != all ] || return 0
    # shellcheck disable=SC2086 # a list of options
    long clvm-lock --nonblock --conflict-exit-code 0 "$repository_lock" -- \
        restic forget --quiet --prune --host "$cluster" --tag domu-backup,nightly $KEEP >/dev/null ||
        die 'the backups are made, but restic has not removed the old ones'
}

# This does not use `long', which would leave the backup only five seconds to remove its snapshots.
back_up_one() {
    DOMU_BACKUP_NIGHT=$night setsid clvm-lock --shared "$repository_lock" -- "$0" --restic \
        ${snapshot_size:+--snapshot-size "$snapshot_size"} "$name" 7>&- 9>&- &
    at_end end_process $! TERM 60
    ended=0
    wait $! || ended=$?
    : >"$work/undo.$step"
    case $ended in
        0) has_saved=1 ;;
        # It was called off. The next run makes it, on the host that has the domain then.
        143) ;;
        *) failed="$failed $name" ;;
    esac
}

back_up_all() {
    set -f
    find_night
    find_cluster
    (umask 077 && mkdir -p "$memory")
    exec 7>"$memory/lock"
    flock -w 1 7 || { say 'an earlier domu-backup --all is still at work' && return; }
    begin_steps
    tried='' failed='' has_saved='' is_open=''
    while find_next; do
        tried="$tried $name"
        open_repository
        back_up_one
    done
    save_host
    [ -z "$has_saved" ] || prune
    [ -z "$failed" ] || die "not backed up:$failed"
}
