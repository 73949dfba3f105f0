# The steps of `replace' on a host. It follows host.sh. IDS are those of the old disks, and DISKS the paths of the new ones.
# shellcheck shell=sh disable=SC2154,SC2086,SC2016 # $table is host.sh's; lists of disks; for jq

find_pv() { blkid -c /dev/null -o device -t "UUID=$1" || :; }
exported_ids() { table_lines | while read -r _ path _; do id_of "$path"; done; }
macs() { ip -j link | jq -r '.[] | .address, .permaddr | values' | tr -d :; }
# striped IDS: prints the striped volumes on these disks.
striped() {
    vg-tool pvs --nolocking --segments --reportformat json -o pv_uuid,vg_name,lv_name,segtype | jq -r --arg ids "$1" '[.report[0].pvseg[]
        | select(.segtype == "striped" and (.pv_uuid | IN($ids / " " | .[]))) | "\(.vg_name)/\(.lv_name)"] | unique | join(" ")'
}
# is_away NODE
is_away() {
    state=$(cluster-stat nodes --json | jq -r --arg name "$1" 'select(.name == $name).state')
    [ "$state" != member ] || refuse "$1 is a member again"
}

# of_disks IDS FILTER: runs jq on each of them. vg-tool's warnings of the missing disks would bury the reason of a failure.
of_disks() { all=$(pv_facts 2>/dev/null || pv_facts) && echo "$all" | jq -r --arg ids "$1" '.[] | select(.id | IN($ids / " " | .[])) | '"$2"; }
volumes_on() { of_disks "$1" '.volumes[] | sub("_([rm]image_[0-9]+|rmeta_[0-9]+|mlog)$"; "")'; }
# has_left VG/LV IDS
has_left() { left=$(volumes_on "$2") && ! echo "$left" | grep -qxF "$1"; }
are_missing() { readable=$(of_disks "$1" '.path | select(startswith("/"))') && [ -z "$readable" ]; }
# needs_missing IDS: these were missing when the steps were planned. The data of a disk that works is moved, not rebuilt.
needs_missing() { [ -z "$1" ] || are_missing "$1" || refuse 'the old disk has come back'; }

# moves_off VG/LV IDS COMMAND...: a keeper may do the same meanwhile, or may not have let the dead copy go yet.
moves_off() {
    volume=$1 ids=$2 deadline=$(($(date +%s) + 60)) said=
    shift 2
    until has_left "$volume" "$ids"; do
        [ "$(date +%s)" -lt "$deadline" ] || refuse "$volume is still on the old disk: $(echo "$said" | sed '/^ *WARNING: /d; s/^ *//')"
        said=$("$@" 2>&1) || sleep 3
    done
}

# Prints the legs that are being filled, and the halves of running guests that are.
unfilled() {
    keys=$(cluster-stat keys xen/ --json) || [ $? = 1 ]
    locks=$(cluster-stat locks --json | jq -s 'map(.resource)')
    printf '%s\n' "$keys" | jq -r --argjson locks "$locks" '(.key | sub(".*/"; "D_") | IN($locks[])) as $runs | .value | fromjson? | objects
        | (.legs[]? | select(.meta?)), (select($runs).copies[]?) | select(.state.name? == "incomplete").volume'
}
parts_on() { vg-tool pvs --segments --noheadings --separator / -o vg_name,lv_name $1; }
# await_legs DISKS: a resync may take hours. cluster-stat shows it.
await_legs() {
    while :; do
        parts=$(parts_on "$1" 2>/dev/null || parts_on "$1")
        filling=$(unfilled)
        part=$(echo "$parts" | tr -d ' []' | grep -xF "$filling" | head -n 1)
        [ -n "$part" ] || return 0
        stuck=$(cluster-stat --check --json | jq -r --arg volume "${part%_rimage_*}" --arg group "${part%/*}" 'first(.findings[]
            | select(.cause | IN("unreadable \($volume)", "waits \($volume)", "stalled \($volume, $group)"))) | "\(.what): \(.command)"')
        [ -z "$stuck" ] || refuse "$stuck"
        # This fails once cluster-setup has ended, which ends the wait.
        echo "$part"
        sleep 5
    done
}

# rebuild VG/LV IDS DISKS MISSING-IDS
rebuild() {
    await_legs "$3"
    needs_missing "$4"
    moves_off "$1" "$2" vg-tool lvconvert --repair "$1" $3
    await_legs "$3"
}

# rebuild_half VG/LV IDS DOMAIN
rebuild_half() { moves_off "$1" "$2" xen-domctl heal --rebuild "$3"; }

# await_unneeded IDS DISKS MISSING-IDS
await_unneeded() {
    await_legs "$2"
    needs_missing "$3"
    left=$(volumes_on "$1") readable=$(of_disks "$1" '.path | select(startswith("/"))' | head -n 1)
    left=$(echo "$left" | sort -u | xargs)
    [ -z "$left" ] || [ -z "$readable" ] || refuse "all mirrors are rebuilt, but these volumes have no mirror: $left. Move them: vg-tool pvmove $readable $2"
    [ -z "$left" ] || refuse "these volumes are still on the old disk: $left"
}

# remove_missing VG IDS SPENT-IDS: vg-tool takes all missing disks out at once, also the empty one of a host that reboots.
remove_missing() {
    await 120 'the old disk is still exported: see vg-tool pvs' are_missing "$2"
    all=$(pv_facts)
    if echo "$all" | jq -e --arg group "$1" --arg ids "$2 $3" 'any(.group == $group and .path == "[unknown]"
        and (.used > 0 or (.id | IN($ids / " " | .[]) | not)))' >/dev/null; then
        echo "note: another disk of $1 is missing too, so the old one stays listed. Replace that, or bring it back and type this command again."
    else
        vg-tool vgreduce --removemissing "$1"
    fi
}

# path_of ID: each host has its own name for a disk.
path_of() { of_disks "$1" .path | grep '^/' || refuse "the old disk $1 is missing now"; }
# empty_disk ID DISKS: an interrupted move is finished first.
empty_disk() {
    old=$(path_of "$1")
    vg-tool pvs --noheadings -o pv_attr "$old" | grep -qv '^ *a' || vg-tool pvchange -x n "$old"
    while used=$(vg-tool pvs --noheadings -o pv_pe_alloc_count "$old"); do
        [ "$used" -gt 0 ] || return 0
        vg-tool pvmove "$old" $2
    done
    return 2
}
# remove_disk VG ID
remove_disk() { old=$(path_of "$2") && vg-tool vgreduce "$1" "$old"; }

# empty_host NODE
empty_host() {
    quietly xen-domctl maintenance "$1" on
    until maintenance "$1" '.domains == []'; do
        # A guest that waits may only wait for the first report of the new host.
        (await 60 '' maintenance "$1" '.domains == [] or any(.domains[]; .state | IN("moves", "queued", "arrives"))') 2>/dev/null ||
            refuse "$(xen-domctl maintenance "$1" 2>&1 || :)
Move these guests, or stop them. The host stays in maintenance."
        # This fails once cluster-setup has ended, which ends the wait.
        echo "$1"
        sleep 1
    done
}

# retire GROUPS: cluster-leave names what keeps the host, such as a volume that is mounted there.
retire() {
    [ -z "$1" ] || vg-tool vgchange -an $1 >/dev/null 2>&1 || :
    cluster-leave --remove --wait >&2 || refuse 'cluster-leave has failed, so this host is still a node'
    # A former witness would report that its daemon has ended.
    rm -f "$alerts_job"
    systemctl disable --now fivenines.target
}

is_not_served() { ! is_served "$1"; }
# drop_export ADDRESS: the label's file goes last, because it is the sign that this step is not done.
drop_export() {
    put_lines $table "$(without_export "$1")"
    systemctl try-reload-or-restart "$(exporter)"
    await 120 "$1 is still exported: see journalctl -u $(exporter) there" is_not_served "$1"
    # Other hosts and aoe-vblade still expect the old disk at this address, so it is not given out again.
    : >"$labels/$1.retired"
    rm -f "$labels/$1.pv"
}
