#!/bin/sh
# Every example in a man page that changes data has a name, and a test runs the example of that name. In the guide
# that holds for every example, and the commands in its table and its sentences exist.
. "$(dirname -- "$0")/../lib/base.sh"

# unrun PAGE...: the commands that change data or are in the guide, and that no test runs.
unrun() {
    awk -f "$top/tests/lib/examples.awk" "$@" | awk -F '\t' '
        # A command of vg-tool changes data unless it is known to be harmless.
        { text = " " $4 " "; gsub(/vg-tool ((pv|vg|lv)(s|scan|display)|(lv|vg)change -a[a-z]+) /, "", text) }
        $1 == "fivenines-guide.7" || $2 != "-" ||
            text ~ /[ \/](vg-tool|lvm|(pv|vg|lv)[a-z]+|mkfs[.a-z0-9]*|mdadm|dd|wipefs|resize2fs|domu-[a-z]+|node-layout) / ||
            text ~ / --(accept-stale|overwrite|forget|discard-saved) /' |
        while IFS='	' read -r page name _ command; do
            grep -Eq "^[^#]*example( --print| --on [^ ]+)? $page $name([ |)]|\$)" "$top"/tests/lab/*.sh "$top"/tests/lib/images.sh \
                "$top"/tests/cluster/*.sh "$top"/tests/node/*.sh "$top"/tests/xen/*.sh || echo "$page: $command"
        done
}

cat >"$tmp/new.8" <<'END'
.Bd -literal
# vg-tool lvs
# vg-tool lvreduce \e
    -L 1g vg/a
dd is not a command here
.Ed
.Dl vg-tool lvchange -aey vg/a
.Dl vg-tool lvchange -aey --accept-stale why vg/a
.\" run: forgotten
.Dl true
END
equal 'in a new page' "$(unrun "$tmp/new.8")" 'new.8: vg-tool lvreduce -L 1g vg/a
new.8: vg-tool lvchange -aey --accept-stale why vg/a
new.8: true'
echo '.Dl cluster-stat' >"$tmp/fivenines-guide.7"
equal 'in the guide' "$(unrun "$tmp/fivenines-guide.7")" 'fivenines-guide.7: cluster-stat'
equal 'examples that tests/lab/examples.sh has to run' "$(unrun "$top"/man/*.[1-8])" ''

echo 'a missing example fails its test, even in a pipe'
# shellcheck disable=SC2016 # for that shell
fails 143 env TEST_EVIDENCE="$tmp/evidence" sh -c '. "$1"; example --print fivenines-guide.7 missing | cat; echo passed' "$0" "$top/tests/lib/base.sh"
grep 'has no example missing' "$tmp/err"
fails 1 example fivenines-guide.7 move 's/.*/false \&\& true\ntrue/'

. "$top/tests/lib/domu.sh"
sed -En '/^\.It Sy /d; s/^\.It .* Ta //p; s/^\.Ql ([a-z]+-[a-z]+.*[^ ,.]).*/\1/p' "$top/man/fivenines-guide.7" >"$tmp/named"
grep -qx 'xen-domctl grow' "$tmp/named" || fail "the guide's table is not understood"
while read -r program words; do
    verb=${words%% *}
    case $verb in -*) verb= ;; esac
    "$program" ${verb:+"$verb"} --help >"$tmp/help" </dev/null || fail "the guide names an unknown command: $program $words"
    for word in $words; do
        case $word in --*) grep -qw -- "$word" "$tmp/help" || fail "the guide names an unknown option: $program $words" ;; esac
    done
done <"$tmp/named"
