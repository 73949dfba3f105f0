#!/bin/sh
# /etc/default/domu-backup: its KEEP, SKIP and AT count whichever repository is used, and no command line shows its secrets.
. "$(dirname -- "$0")/../lib/base.sh"
requires_root
requires flock jq setsid strace unshare
mkdir "$tmp/bin" "$tmp/default" "$tmp/lib"
program() { printf '#!/bin/sh\n%s\n' "$2" >"$tmp/bin/$1" && chmod +x "$tmp/bin/$1"; }
# The domain web is always due. The programs write down what they are asked, and do nothing.
program cluster-stat 'echo "{\"cluster\": \"xen\"}"'
program xen-domctl "[ \"\$1\" != backup-due ] || { echo \"\$*\" >'$tmp/due' && echo web; }"
program restic "echo \"\$RESTIC_REPOSITORY \${AWS_SECRET_ACCESS_KEY-none} \$*\" >>'$tmp/calls'"
# shellcheck disable=SC2016 # expanded by that program
program clvm-lock 'while [ "$1" != -- ]; do shift; done; shift; [ "$1" != restic ] || exec "$@"'
# shellcheck disable=SC2016 # expanded by that program
program tar ': >"$4"'
settings() { printf '%s\n' RESTIC_REPOSITORY=file RESTIC_PASSWORD=x AWS_SECRET_ACCESS_KEY=made-up "$@" >"$tmp/default/domu-backup"; }
# nightly [VARIABLE=VALUE...] [COMMAND...]: runs domu-backup --all with these settings.
nightly() {
    : >"$tmp/calls"
    # shellcheck disable=SC2016 # expanded by that sh
    unshare --mount sh -ec 'mount --bind "$0/default" /etc/default; mount --bind "$0/lib" /var/lib; exec env -i "$@"' "$tmp" \
        PATH="$tmp/bin:$PATH" TMPDIR="$tmp" TZ=UTC "$@" "$top/scripts/sbin/domu-backup" --all
}
exported() { nightly RESTIC_REPOSITORY=other RESTIC_PASSWORD=y "$@"; }
forgotten() { sed -n 's/ forget .*nightly//p' "$tmp/calls"; }

echo 'the environment names a repository'
settings KEEP=all "SKIP='a b*'" AT=02:30
exported
equal 'what KEEP=all removes' "$(forgotten)" ''
read -r _ _ night skipped <"$tmp/due"
equal 'AT and SKIP' "$(date -ud "@$night" +%R) $skipped" '02:30 a b*'
settings "KEEP='--keep-last 9'"
exported
equal "the file's KEEP, without its other variables" "$(forgotten)" 'other none --keep-last 9'
exported KEEP='--keep-last 3'
equal "the environment's KEEP" "$(forgotten)" 'other none --keep-last 3'

echo 'a file that cannot be understood removes nothing'
settings "KEEP='all"
for how in nightly exported; do
    fails 2 $how
    equal 'calls of restic' "$(cat "$tmp/calls")" ''
done

echo 'secrets'
settings
nightly strace -f -qq -s 4096 -e trace=execve -o "$tmp/trace"
equal 'by default' "$(forgotten)" 'file made-up --keep-daily 7 --keep-weekly 4 --keep-monthly 6'
! grep made-up "$tmp/trace" || fail 'a command line has a secret'
