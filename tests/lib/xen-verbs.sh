# Sourced after xen-hosts.sh by the tests of save, restore and the commands that change a domain.
# shellcheck shell=sh disable=SC2154 # tmp and top are base.sh's
mkdir -p "$tmp/vg"
# A save reads the domain's volumes.
for volume in spare guest; do truncate -s 2M "$tmp/vg/data-$volume"; done
guest web '' 'phy:/dev/vg/spare,xvda,w'

# state HOST [NAME]: xl's letters for the domain there, or nothing.
state() { cut -d' ' -f2 "$tmp/$1/xl/domains/${2:-web}" 2>/dev/null || :; }
# listed FIELD: what the cluster's list says of web.
listed() { at a xen-domctl list --cluster --json | jq -r "select(.name == \"web\").$1 // empty"; }
# key NAME: the value of a key of the cluster, or nothing.
key() { ask a "{\"id\":1,\"op\":\"get\",\"key\":\"$1\"}" | jq -r '.ok.key.entry.value // empty'; }
# put NAME JSON
put() { ask a "$(jq -cn --arg key "$1" --arg value "$2" '{id: 1, op: "put", $key, $value, owner: "cluster"}')" | jq -e .ok >/dev/null; }
# web_runs HOST: it runs there with its volume, and nothing is left of a command.
web_runs() {
    equal "web on $1" "$(state "$1") $(volumes "$1") $(listed host) $(listed saved)" "-b---- spare EX $(address "$1") "
    equal 'left over' "$(find "$tmp" -name '*.part' -o -name '*.work' -o -name '*.paused')" ''
}
# web_is_saved: no host has it or its volume, and nothing is left of a command.
web_is_saved() {
    equal 'of a saved domain' "$(state a)$(state b)$(volumes a)$(volumes b)" ''
    equal 'left over' "$(find "$tmp" -name '*.part' -o -name '*.work' -o -name '*.paused' -o -path '*/run/web.cfg')" ''
    [ -n "$(listed saved)" ] || fail 'it is not listed as saved'
}

# killed_at NUMBER ARGUMENT...: runs xen-domctl on a, and kills it when it starts xl or vg-tool for the NUMBERth time. That
# program goes on, as it would on a real host. Fails if xen-domctl has ended before.
killed_at() {
    echo "$1" >"$tmp/countdown"
    shift
    at a env XL="$tmp/fatal/xl" VG_TOOL="$tmp/fatal/vg-tool" xen-domctl "$@" 2>"$tmp/killed.err" && return 1
    [ $? = 137 ] || fail "$*: $(cat "$tmp/killed.err")"
    flock "$tmp/fatal" true
}
mkdir "$tmp/fatal"
for program in xl vg-tool; do
    cat >"$tmp/fatal/$program" <<END
#!/bin/sh
read -r left <"$tmp/countdown"
echo \$((left - 1)) >"$tmp/countdown"
[ "\$left" = 1 ] || exec "$top/tests/lib/mocks/$program" "\$@"
exec 8<"$tmp/fatal" >/dev/null 2>&1
flock 8
kill -KILL "\$PPID"
exec "$top/tests/lib/mocks/$program" "\$@"
END
    chmod +x "$tmp/fatal/$program"
done
