# The steps of `replace' on a host. It follows host.sh. IDS are those of the old disks, and DISKS the paths of the new ones.
# shellcheck shell=sh disable=SC2154,SC2086,SC2016 # $table is host.sh's; lists of disks; for jq

find_pv() { blkid -c /dev/null -o device -t "UUID=$1" || :; }

# of_disks IDS FILTER: runs jq on each of them.
of_disks() { all=$(pv_facts) && echo "$all" | jq -r --arg ids "$1" '.[] | select(.id | IN($ids / " " | .[])) | '"$2"; }
volumes_on() { of_disks "$1" '.volumes[] | sub("_([rm]image_[0-9]+|rmeta_[0-9]+|mlog)$"; "")'; }
# has_left VG/LV IDS
has_left() { left=$(volumes_on "$2") && ! echo "$left" | grep -qxF "$1"; }

# moves_off VG/LV IDS COMMAND...: a keeper may do the same meanwhile, or may not have let the dead copy go yet.
moves_off() {
    volume=$1 ids=$2 deadline=$(($(date +%s) + 60)) said=
    shift 2
    until has_left "$volume" "$ids"; do
        [ "$(date +%s)" -lt "$deadline" ] || refuse "$volume is still on the old disk: $said"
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
# await_legs DISKS: a resync may take hours. cluster-stat shows it.
await_legs() {
    while :; do
        parts=$(vg-tool pvs --segments --noheadings --separator / -o vg_name,lv_name $1)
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

# rebuild VG/LV IDS DISKS
rebuild() {
    await_legs "$3"
    moves_off "$1" "$2" vg-tool lvconvert --repair "$1" $3
    await_legs "$3"
}

# rebuild_half VG/LV IDS DOMAIN
rebuild_half() { moves_off "$1" "$2" xen-domctl heal --rebuild "$3"; }

# await_unneeded IDS DISKS
await_unneeded() {
    await_legs "$2"
    left=$(volumes_on "$1") readable=$(of_disks "$1" '.path | select(startswith("/"))' | head -n 1)
    left=$(echo "$left" | sort -u | xargs)
    [ -z "$left" ] || [ -z "$readable" ] || refuse "the mirrors are whole, but these have none: $left. Move them: vg-tool pvmove $readable $2"
    [ -z "$left" ] || refuse "the mirrors are whole, but these had their only copy on the old disk. Remove them, and restore them from a backup: vg-tool lvremove $left"
}

are_missing() { readable=$(of_disks "$1" '.path | select(startswith("/"))') && [ -z "$readable" ]; }
# remove_missing VG IDS
remove_missing() {
    await 120 'the old disk is still exported: see vg-tool pvs' are_missing "$2"
    all=$(pv_facts)
    if echo "$all" | jq -e --arg group "$1" 'any(.group == $group and .path == "[unknown]" and .used > 0)' >/dev/null; then
        echo "note: another disk of $1 is missing too, so the old one stays listed. Replace that, or bring it back and repeat this."
    else
        vg-tool vgreduce --removemissing "$1"
    fi
}

# empty_disk OLD DISKS: an interrupted move is finished first.
empty_disk() {
    vg-tool pvs --noheadings -o pv_attr "$1" | grep -qv '^ *a' || vg-tool pvchange -x n "$1"
    while used=$(vg-tool pvs --noheadings -o pv_pe_alloc_count "$1"); do
        [ "$used" -gt 0 ] || return 0
        vg-tool pvmove "$1" $2
    done
    return 2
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
