# Sourced by lab.sh: only a crash costs a resync. An orderly stop, restart or move of a whole mirror leaves no leg stale.
# hosts_up has that tried when the test ends. A test uses the other two words around its own stops and moves.
# shellcheck shell=sh disable=SC2154,SC2016 # variables of base.sh and lab.sh; commands for the hosts

hosts_that_are_on() { "$LAB" status | awk '$2 == "on" { print $1 }'; }
# whole_mirrors: each raid1 whose legs are all in sync, with the times since when. A resync changes these, however short.
whole_mirrors() {
    for asked in $(hosts_that_are_on); do
        "$LAB" exec -n --timeout 60 "$asked" sh -c 'PATH=/opt/fivenines:$PATH
            cluster-stat --json | grep -q "\"quorate\": *true" && cluster-stat keys xen/mirrors/ --json' >"$tmp/mirrors.json" 2>/dev/null || continue
        jq -r '.value | fromjson | .legs | select(all(.current and .meta)) | "\(.[0].volume | sub("_rimage_.*"; "")) \(map(.since))"' "$tmp/mirrors.json"
        return
    done
}

# begins_orderly, was_orderly: the mirrors that were whole at the first word have been so until the second.
begins_orderly() { whole_mirrors >"$tmp/whole.before"; }
was_orderly() {
    whole_mirrors >"$tmp/whole.after"
    spoilt=$(grep -vxFf "$tmp/whole.after" "$tmp/whole.before" | cut -d ' ' -f 1 | xargs)
    [ -z "$spoilt" ] || fail "an orderly stop, restart or move has cost a resync: $spoilt"
}

# hand_overs_cost_nothing: each whole mirror that is active ends its table and gets a new one, as in a migration. That works
# under a guest too. A line names each volume.
hand_overs_cost_nothing() {
    begins_orderly
    [ -s "$tmp/whole.before" ] || return 0
    for giver in $(hosts_that_are_on); do
        on "$giver" 'dmsetup status --target raid' </dev/null >"$tmp/whole.here" || continue
        cut -d ' ' -f 1 "$tmp/whole.before" | while read -r whole; do
            grep -qE "^$(echo "$whole" | sed 's/-/--/g; s,/,-,')-real: .* A+ [0-9/]+ idle" "$tmp/whole.here" || continue
            if on "$giver" "vg-tool lvchange --park $whole" </dev/null 2>"$tmp/whole.err"; then
                on "$giver" "vg-tool lvchange -aey $whole" </dev/null || fail "$whole does not start again"
                echo "    legs: $whole: handed over on $giver"
            else
                echo "    legs: $whole: not handed over:$(tail -n 1 "$tmp/whole.err" | cut -c 2-)"
            fi
        done || exit
    done
    was_orderly
}
