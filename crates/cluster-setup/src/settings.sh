# The steps of alerts.rs and settings.rs on a host. It follows host.sh.
# shellcheck shell=sh disable=SC2154 # the files are host.sh's

# send_test PROGRAM CLUSTER NODE: its padding makes the test as large as the largest alert.
send_test() {
    jq -nc --arg cluster "$2" --arg node "$3" '{time: (now | floor), scope: "host", before: "ok", $cluster, $node, level: "ok",
        summary: "a test of the alerts from \($node)", findings: []} | .report = .summary | .padding = " " * 3600' | timeout 30 "$1"
}

# put_alerts NAME TEXT SENDER PACKAGE CLUSTER NODE SERVER DEFAULT: the test comes first, so that a mistake replaces no program
# that works. SERVER, unless it is empty, is asked whether it is ntfy. A program `mail' with the line DEFAULT goes.
put_alerts() {
    needs "$3" "$4"
    text=$2
    if [ -n "$7" ] && printf 'url = "%s/v1/health"\n' "$7" | curl -s --max-time 10 --config - | grep -q '^{"healthy":'; then
        text="$(printf %s "$text" | sed 's/^service=$/&ntfy/')
"
    fi
    put 700 "$alerts/.$1" "$text"
    send_test "$alerts/.$1" "$5" "$6" || { rm "$alerts/.$1" && refuse 'the test alert could not be sent'; }
    mv "$alerts/.$1" "$alerts/$1"
    ! grep -qsxF "$8" "$alerts/mail" || rm "$alerts/mail"
    sync "$alerts"
}

# A witness has no xen-keeper, which does this on the other hosts.
put_alerts_job() {
    needs cron cron
    mkdir -p "$alerts"
    put 644 "$alerts_job" "* * * * * root $(command -v cluster-stat) --notify 2>&1 | logger -t cluster-stat
"
}

# try_alerts PROGRAM CLUSTER NODE: a program that fails stays, so that cluster-stat reports each alert that is lost.
try_alerts() {
    said=$(send_test "$@" 2>&1) || echo "note: $1 could not send a test: $(echo "$said" | tail -n 1)"
}

# mail_to_root TEXT CLUSTER NODE: the program gets its name last, because that is the sign that the step is done.
mail_to_root() {
    put 700 "$alerts/.mail" "$1"
    try_alerts "$alerts/.mail" "$2" "$3"
    mv "$alerts/.mail" "$alerts/mail"
    sync "$alerts"
}

# pack <PATHS: prints a line with the mode, the content and the path of each file. Only root can read the copies, because
# a folder may have hidden the original.
pack() {
    while read -r path; do
        [ -f "$path" ] || continue
        if [ -x "$path" ]; then mode=700; else mode=600; fi
        content=$(base64 -w 0 "$path")
        printf '%s :%s %s\n' $mode "$content" "$path"
    done
}
# unpack LINES: writes the files of `pack' that this host lacks.
unpack() {
    printf '%s\n' "$1" | while read -r mode content path; do
        [ -z "$path" ] || [ -e "$path" ] || put "$mode" "$path" "${content#:}" base64 -d
    done
}

pack_alerts() { printf '%s\n' "$alerts"/* | pack; }
# inherit_alerts CLUSTER NODE LINES
inherit_alerts() {
    unpack "$3"
    # It would take alerts from the nodes that can send them.
    if ! command -v mail >/dev/null && grep -qs '^ *mail -s ' "$alerts/mail"; then
        rm "$alerts/mail"
        echo 'note: cannot mail its alerts. Type there: apt-get install bsd-mailx; cluster-setup alerts --write ADDRESS'
    fi
    for program in $(run-parts --test "$alerts"); do try_alerts "$program" "$1" "$2"; done
}

# with_backup_settings COMMAND...
with_backup_settings() (
    set -a
    export DOMAIN=''
    eval "$(text "$backups")" >&2
    "$@"
)
# The files that the settings name, such as the password's and a hook. Those of packages and of the kernel stay out.
files_of_backups() {
    {
        text "$backups" | sed 's/\(^\|[[:blank:]]\)#.*//' | grep -o '/[[:alnum:]_./@+-]*' || :
        with_backup_settings printenv RESTIC_PASSWORD_FILE RESTIC_REPOSITORY_FILE RESTIC_CACERT || :
    } | grep -E '^/(etc|home|opt|root|srv|usr/local|var)/' | grep -vxF "$backups" | sort -u | while read -r path; do
        find -L "$path" -maxdepth 0 -size -1025k 2>/dev/null || :
    done
}
# The settings come last, because they are the sign that the step is done.
pack_backups() { { files_of_backups && echo "$backups"; } | pack; }
# inherit_backups LINES
inherit_backups() {
    unpack "$1"
    if ! command -v restic >/dev/null; then
        echo 'note: makes no backups yet. Type there: apt-get install restic'
    elif ! said=$(with_backup_settings timeout 60 restic --no-lock cat config 2>&1 >/dev/null); then
        echo "note: cannot open the repository of the backups, perhaps for lack of an ssh key or a mount: $(echo "$said" | head -n 1)"
    fi
}

finish_setup() {
    # While this folder is empty, cluster-stat says so.
    mkdir -p "$alerts"
    rm -f "$unfinished"
    sync "${unfinished%/*}"
}
finish_witness() {
    if command -v cron >/dev/null; then
        put_alerts_job
    else
        echo 'note: sends no alerts without cron. Type there: apt-get install cron; cluster-setup alerts --write ADDRESS'
    fi
    finish_setup
}
