#!/bin/sh
# man/markdown has today's pages, the links of all Markdown files lead somewhere, and each page's tables fit a terminal.
. "$(dirname -- "$0")/../lib/base.sh"
requires mandoc python3
cd "$top"
scripts/markdown "$tmp/markdown"
diff -r man/markdown "$tmp/markdown" || fail 'man/markdown is out of date: run scripts/markdown'
grep -qx '| qm start | gnt-instance startup | xen-domctl start |' man/markdown/fivenines-guide.7.md || fail 'a table is none'

# dead_links FILE...: a heading's anchor is that of GitHub and GitLab.
dead_links() {
    grep -HoE '\]\([^) ]+\)' "$@" | sort -u | tr '()' '  ' | while read -r from target; do
        from=${from%:]} file=${target%%#*}
        case $file in http*) continue ;; '') file=$from ;; *) file=$(dirname "$from")/$file ;; esac
        case $target in
            *\#*) sed -n '/^##* /{s/^##* //; s/[^[:alnum:]_ -]//g; s/ /-/g; p}' "$file" | grep -qixF -- "${target#*#}" ;;
            *) [ -e "$file" ] ;;
        esac || echo "$from: $target"
    done
}
printf '%s\n' '## A guest, or two' '[a](#a-guest-or-two) [b](#a-guest) [c](new.md) [d](old.md)' >"$tmp/new.md"
equal 'in a new file' "$(dead_links "$tmp/new.md" | cut -d ' ' -f 2 | xargs)" '#a-guest old.md'
equal 'dead links' "$(dead_links ./*.md crates/README.md man/markdown/*.md)" ''

# broken_tables PAGE...: the rows that would be wrapped.
broken_tables() {
    for page; do
        sed -n '/^\.\(Dd\|Dt\|Os\|Sh\|Nm [a-z]\|Nd\)/p; /^\.Bl -column/,/^\.El/p' "$page" >"$tmp/tables"
        grep -q column "$tmp/tables" || continue
        mandoc -T ascii -O width=200 "$tmp/tables" | sed '1d; $d; s/.\x08//g' | sed '1,/^[A-MO-Z]/d' | awk -v page="$page" 'length > 80 { print page ": " $0 }'
    done
}
printf '%s\n' .Dd .Dt .Os '.Sh DESCRIPTION' ".Bl -column $(printf %070d 0) b" '.It a Ta too-long' .El >"$tmp/new.8"
[ -n "$(broken_tables "$tmp/new.8")" ] || fail 'a wide table is not noticed'
equal 'rows that are wider than 80 columns' "$(broken_tables man/*.[1-8])" ''
