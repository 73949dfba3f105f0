#!/bin/sh
# Every long option a program's help shows is in its man page, and the other way round; the same
# for its subcommands. A page exists for every program and names the program's one line.
. "$(dirname -- "$0")/../lib/base.sh"
requires mandoc

# The long options in a program's help, its subcommands' help included.
flags_of() {
    {
        "$@" --help
        for sub in $(subcommands_of "$@"); do
            "$@" "$sub" --help
        done
    } 2>&1 | grep -oE '(^|[ ,[|])--[a-z][a-z0-9-]*' | grep -oE -- '--[a-z0-9-]+' | sort -u
}

subcommands_of() {
    "$@" --help | awk '/^[A-Z]/ { on = /^Commands:/ } on && /^  [a-z]/ { print $1 }' | grep -vx help || true
}

bad=0 version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$top/Cargo.toml")
for page in "$top"/man/*.8; do
    program=$(basename "$page" .8)
    # Some programs are scripts.
    path=$BIN/$program
    [ -x "$path" ] || path=$top/scripts/sbin/$program
    # Some are other names of a program.
    case $program in xend | node-drain | domu-backup | domu-restore) path=$tmp/$program && ln -s "$BIN/xen-domctl" "$path" ;; esac
    [ -x "$path" ] || { echo "$page is about no program of ours"; bad=1; continue; }
    "$path" --version 2>&1 </dev/null | grep -qF "$version" || { echo "$program --version does not print $version"; bad=1; }
    mandoc -T man "$page" >/dev/null
    # The manual of vg-tool has two pages.
    [ "$program" != vg-tool ] || { cat "$page" "$top/man/vg-tool-reports.7" >"$tmp/both" && page=$tmp/both; }
    grep -oE '^\.(Fl|It Fl|Op Fl|Op Oo Fl)? ?.*' "$page" | grep -oE 'Fl -[a-z][a-z0-9-]*' | sed 's/Fl -/--/' | sort -u >"$tmp/page"
    flags_of "$path" >"$tmp/help"
    comm -23 "$tmp/help" "$tmp/page" >"$tmp/missing"
    comm -13 "$tmp/help" "$tmp/page" >"$tmp/unknown"
    if [ -s "$tmp/missing" ] || [ -s "$tmp/unknown" ]; then
        echo "$program: not in its page: $(tr '\n' ' ' <"$tmp/missing"); not in its help: $(tr '\n' ' ' <"$tmp/unknown")"
        bad=1
    fi
    for sub in $(subcommands_of "$path"); do
        grep -qE "(Cm|Ic|Ar) $sub\\b" "$page" || { echo "$program: its page does not name the command $sub"; bad=1; }
    done
done
. "$top/scripts/dist/parts.sh"
for program in $(for part in aoe cluster vg xen; do describe "$part" && echo "$programs $scripts"; done); do
    [ -e "$top/man/$program.8" ] || { echo "$program has no man page"; bad=1; }
    grep -q "^\.Xr $program 8" "$top/man/fivenines.7" || { echo "$program is not in fivenines(7)"; bad=1; }
done
[ "$bad" = 0 ] || fail "programs and pages differ"
