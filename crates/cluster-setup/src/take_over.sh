# The part of host.sh for a host that has guests already: see take_over.rs and guests.rs.
# shellcheck shell=sh

# report COMMAND OPTION...: prints its rows as one JSON array.
report() { vg-tool "$@" --nolocking --reportformat json | jq -n 'input.report[0][]'; }
# volume_facts [GROUP]
volume_facts() { report lvs --segments -o lv_full_name,lv_attr,segtype "$@"; }

# uses_of GROUP DISK...: prints a sentence for each volume that this host uses itself, now or at its next boot.
uses_of() {
    mapped=/dev/mapper/$(echo "$1" | sed 's/-/--/g')- folder=/dev/$1/
    shift
    lsblk -Jpo NAME,TYPE,MOUNTPOINT "$@" | jq -r '.blockdevices[].children[]? | .. | objects | select(.type == "lvm") | .name as $name |
        (select(.mountpoint) | "\($name) is in use as \(.mountpoint): unmount it."),
        (.children[]? | select(.type != "lvm") | "\($name) is in use by \(.name): stop that.")'
    devices=$(realpath -qe "$folder"* || :)
    {
        findmnt --fstab --evaluate -nro SOURCE | sed 's/^/fstab /'
        [ ! -e /etc/crypttab ] || awk '$1 !~ /^#/ && NF > 1 { print "crypttab", $2 }' /etc/crypttab
    } | while read -r file source; do
        case $source in *=*) source=$(findfs "$source" 2>/dev/null) || continue ;; esac
        case $source in
            "$mapped"[!-]* | "$folder"*) ;;
            *) echo "$devices" | grep -qxF -- "$(realpath -qe -- "$source" || echo -)" || continue ;;
        esac
        echo "$source is in /etc/$file, but no boot will find it: take it out."
    done
}

# oddities_of GROUP: prints a sentence for each volume or setting that vg-tool cannot activate or change.
oddities_of() {
    report vgs -o vg_attr "$1" | jq -r --arg name "$1" '.[].vg_attr | select(startswith("wz-") | not) |
        "\($name) is read-only, exported or not resizeable: change that with lvm2."'
    # A mirror can have snapshots once its group is clustered.
    report lvs --binary -o lv_full_name,excluded_here,unmapped_lv,unmapped_type "$1" | jq -r --arg group "$1" '.[] |
        if .excluded_here == "1" then "The volume_list of lvm.conf keeps \(.lv_full_name) from being activated: change it."
        elif .unmapped_type | IN("", "mirror with snapshots") then empty
        else "\($group)/\(.unmapped_lv) is of type \(.unmapped_type), which vg-tool cannot activate: end, convert or remove it with lvm2."
        end'
}

# group_facts GROUP
group_facts() {
    members=$(vg-tool vgs --nolocking --noheadings -o pv_name "$1" | while read -r path; do realpath -qe "$path" || echo "$path"; done)
    # shellcheck disable=SC2046 # the names of devices have no blanks
    uses=$({ uses_of "$1" $(echo "$members" | grep ^/); oddities_of "$1"; } | sort -u)
    jq -n --arg disks "$members" --arg uses "$uses" --argjson volumes "$(volume_facts "$1")" \
        --argjson free_extents "$(vg-tool vgs --nolocking --noheadings -o vg_free_count "$1")" \
        '$ARGS.named | (.disks, .uses) |= split("\n") | .has_root = any(.uses[]; contains(" is in use as /:"))'
}

# take_over GROUP: lvm2 has activated the volumes, and may be watching them, so it deactivates them too.
take_over() {
    active=$(volume_facts "$1" | jq -r '.[] | select(.lv_attr[4:5] == "a").lv_full_name' | sort -u)
    if command -v lvm >/dev/null; then tool=lvm; else tool=vg-tool; fi
    if [ -z "$active" ] || $tool vgchange -an "$1" >&2; then
        ! vg-tool vgchange -cy "$1" >&2 || return 0
    fi
    # shellcheck disable=SC2086 # a list of names
    [ -z "$active" ] || $tool lvchange -K -ay $active >&2 || :
    die "the volume group $1 is not taken over: it stays local, and xl can start its guests as before"
}

# serve ADDRESSES
serve() {
    start_units
    await_disks "$1" ''
}

is_whole() { report vgs -o vg_attr "$1" | jq -e '.[0].vg_attr[3:4] == "-"'; }
await_whole() { await 60 "does not read all disks of $1: see vg-tool pvs, and the filters in /etc/lvm/lvm.conf" is_whole "$1"; }

free_extents() { report vgs -o vg_name,vg_free_count | jq 'map({key: .vg_name, value: (.vg_free_count | tonumber)}) | from_entries'; }
enrolment_facts() {
    cluster-stat keys xen/ --json | jq -s 'from_entries | . as $all | to_entries | map(select(.key | startswith("xen/domain/")) |
        (.key | ltrimstr("xen/domain/")) as $name | (.value | fromjson) +
        {$name, has_halves: (($all["xen/copies/" + $name] // "{}" | fromjson).copies | length > 0)})'
}
