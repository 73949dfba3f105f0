# Sourced after lab.sh: Debian's restic on the hosts, and an SFTP server for its repository on this machine.
# shellcheck shell=sh disable=SC2154 # tmp and LAB are the other libraries'

# a_backup_server NODE...: they get restic, and sftp:backup:restic is $tmp/backups/restic. The server listens in the lab's
# namespace, and ends with the lab.
a_backup_server() {
    requires fusermount restic socat /usr/lib/openssh/sftp-server
    mkdir -p "$tmp/backups"
    start sftp.log "$LAB" net socat TCP-LISTEN:2222,bind=192.168.100.254,fork,reuseaddr,nodelay \
        "EXEC:/usr/lib/openssh/sftp-server -d $tmp/backups"
    for host in "$@"; do
        "$LAB" push "$host" "$(command -v restic)" /opt/fivenines/restic.real
        for name in fusermount fusermount3; do "$LAB" push "$host" "$(command -v fusermount)" /opt/fivenines/$name; done
        # The small hosts have no ssh, and compression takes long under emulation.
        on "$host" 'cd /opt/fivenines; cat >restic; chmod +x restic' <<'END'
#!/bin/sh
# With /run/stall, the next backup of a guest stands still.
case $* in *guest=*) ! mv /run/stall /run/stalled 2>/dev/null || exec sleep 9999 ;; esac
exec restic.real --compression off -o sftp.command='socat - TCP:192.168.100.254:2222,nodelay,retry=10' "$@"
END
    done
}

# give_restic NODE...: the same, with a new repository and /etc/default/domu-backup.
give_restic() {
    a_backup_server "$@"
    for host in "$@"; do
        on "$host" 'mkdir -p /etc/default; echo secret >/root/restic.password
            printf "%s\n" RESTIC_REPOSITORY=sftp:backup:restic RESTIC_PASSWORD_FILE=/root/restic.password >/etc/default/domu-backup; sync'
    done
    on "$1" 'set -a; . /etc/default/domu-backup; restic init' >/dev/null
}

# backup_of IMAGE...: prints these files as a backup in the format of domu-backup(8). This needs no lab.
backup_of() {
    stat -c %s "$@" | jq -sc --argjson copies "${copies:-[\"g/a\"]}" \
        '{name: "web-00", time: now | floor, file: "", volumes: map({bytes: ., host: 0, $copies})}' >"$tmp/contents"
    cksum <"$tmp/contents" | awk '{ printf "domu-backup 1 %10s %10s\n", $2, $1 }'
    cat "$tmp/contents"
    for image in "$@"; do cat "$image" && cksum <"$image" | awk '{ printf "%10s\n", $1 }'; done
}
