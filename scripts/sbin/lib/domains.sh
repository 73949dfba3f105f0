# Sourced after steps.sh by domu-new: the name, the volumes and the file of a domain.
# shellcheck shell=sh disable=SC2154,SC2016 # variables are shared with the programs; jq has its own

# check_name NAME: checks a domain's name. The rules are stricter than Xen's, because the name is also the guest's host
# name and the prefix of its volume names.
check_name() {
    case $1 in
        '' | [!A-Za-z]* | *[!A-Za-z0-9_.-]* | Domain-0 | *--incoming | *--migratedaway)
            die "\`$1' is no name for a domain: a letter, and then letters, digits and _ . -"
            ;;
    esac
    [ ${#1} -le 63 ] || die "\`$1' is longer than 63 characters"
}

# file_of NAME: prints the path of the domain file that xen-domctl would use for NAME, if there is one.
file_of() {
    for path in "/etc/xen/auto/$1" "/etc/xen/auto/$1.cfg" "/etc/xen/$1" "/etc/xen/$1.cfg"; do
        [ ! -f "$path" ] || { echo "$path" && return; }
    done
}

# survey: collects the cluster's domains, copies, disks and volumes in $work/survey, which `ask' queries.
survey() {
    needs jq jq
    {
        xen-domctl copies "$name" --json
        # Without a hypervisor, xen-domctl prints a warning but still answers. So show its stderr only if it fails.
        xen-domctl list --cluster --json 2>"$work/said" || die "$(cat "$work/said")"
        set -- --reportformat json --units b --nosuffix -o
        VG_TOOL_PLAIN=1 vg-tool pvs "$@" pv_name,pv_attr,pv_free,pv_host,vg_name,vg_clustered
        VG_TOOL_PLAIN=1 vg-tool lvs "$@" lv_full_name,lv_uuid,lv_attr,lv_size,origin
    } >"$work/survey"
}

# ask FILTER [JQ-OPTION...]: runs a filter of jq over the survey.
ask() {
    filter=$1
    shift
    jq -L "$lib" -rs --arg name "$name" "$@" "include \"domains\"; $filter" "$work/survey"
}

# prepare_domain: checks that $name is unused, and chooses $vg if it is empty. Sets $places to one line per host, with
# the host's disks in $vg; the host and the disk with the most free space come first. With $disks, each of them is a line.
prepare_domain() {
    path=$(file_of "$name")
    [ -z "$path" ] || refuse "$name: there is a domain of that name: $path"
    answer=$(ask '. as $all | (rows("pv_name") | map(select(.vg_clustered != ""))) as $disks
        | ($disks | map(.vg_name) | unique | map(select($vg == "" or . == $vg))) as $groups
        | [$disks[] | select(.vg_name == $groups[0] and .pv_attr == "a--")]
        | group_by(.pv_host) | sort_by(-(map(.pv_free | tonumber) | add))
        | map(sort_by(-(.pv_free | tonumber)) | map(.pv_name) | join(" "))
        | @sh "groups=\($groups | join(" ")) places=\(join("\n")) is_known=\(any($all[]; .name == $name))",
          ($all | volumes | map(.lv_uuid | gsub("-"; ""))) as $ids
          | @sh "former=\(first($all[] | select(.domain and (.id[-32:] | IN($ids[]))).volume) // "")",
          @sh "taken=\($all | volumes | map(.lv_full_name) | join(" "))"' --arg vg "$vg")
    eval "$answer"
    ! "$is_known" || refuse "$name: the cluster has a domain of that name: see xen-domctl list --cluster"
    [ -z "$former" ] || refuse "$name: a stopped domain of that name has $former: see xen-domctl copies $name"
    case $groups in
        '') die "there is no clustered volume group${vg:+ $vg}: see vg-tool vgs" ;;
        *' '*) die "say with --vg which group to use: $groups" ;;
    esac
    vg=$groups
    [ -z "$disks" ] || places=$(printf '%s\n' "$disks" | tr , '\n')
    hosts=$(printf '%s\n' "$places" | grep -c .) || die "$vg: has no disk for new volumes: see vg-tool pvs"
    read -r tag </proc/sys/kernel/random/uuid
    tag=unfinished.$tag created=
    on_failure remove_tagged "$tag"
}

needs_hosts() {
    [ "$hosts" -ge "$1" ] ||
        refuse "$vg: a mirror needs the disks of $1 hosts, and there are those of $hosts: see vg-tool pvs, or name them with --disks"
}

# create_volume LV BYTES PLACE: PLACE is raid1, or the index of a line of $places (from 0, modulo the number of lines).
create_volume() {
    case " $taken " in *" $vg/$1 "*) refuse "$vg/$1: there is a volume of that name: see vg-tool lvs -o +lv_tags" ;; esac
    created="$created $vg/$1"
    if [ "$3" = raid1 ]; then
        needs_hosts 2
        set -- -n "$1" -L "$2b" --type raid1 -m 1 "$vg"
        where=${disks:+$places}
    else
        where=$(printf '%s\n' "$places" | sed -n "$(($3 % hosts + 1))p")
        set -- -n "$1" -L "$2b" "$vg"
    fi
    say "creating $vg/$2${where:+ on $where}"
    # shellcheck disable=SC2086 # a list of disks
    vg-tool lvcreate -y --erase --addtag "$tag" "$@" $where </dev/null >/dev/null
    # Xen's emulated disks, and the partition tables in images, count in sectors of 512 bytes.
    [ -z "${image-}${iso-}" ] || [ "$(blockdev --getss "/dev/$vg/$2")" != 4096 ] ||
        refuse "$vg: has sectors of 4096 bytes, from which no image or installer boots: choose another group with --vg"
}

# random_mac: prints the first five bytes of a random Ethernet address. The prefix aa marks it as locally administered.
random_mac() { printf aa && od -An -N4 -tx1 /dev/urandom | tr ' ' :; }

# install_domain FILE: deactivates the new volumes so that any host can use them, and installs FILE as $domain_file.
install_domain() {
    # shellcheck disable=SC2086 # a list of volumes
    vg-tool lvchange -q -an $created
    # Forget the record of a deleted domain with the same name, because it would mark the new copies as stale.
    xen-domctl copies --forget "$name" 2>"$work/said" || [ $? = 1 ] || die "$(cat "$work/said")"
    domain_file=/etc/xen/$name.cfg
    mkdir -p /etc/xen
    at_end rm -f "$domain_file.$$"
    (umask 077 && cp "$1" "$domain_file.$$")
    sync "$domain_file.$$"
    on_failure remove_link "$domain_file" "$domain_file.$$"
    ln "$domain_file.$$" "$domain_file"
    sync /etc/xen
    # Record the copies, so that vg-tool protects them from changes to one half. Without vg-keeper nothing is recorded.
    # That is no error, because a start of the domain would then record nothing either.
    on_failure forget_copies "$name"
    xen-domctl copies --record "$domain_file" 2>"$work/said" || [ $? = 1 ] || say "$(cat "$work/said")"
}

# keep_domain: the last step. Cancels the rollback, and removes the tag that marks the new volumes as unfinished.
keep_domain() {
    [ ! -e "$work/kept" ] || return 0
    keep_all
    # shellcheck disable=SC2086 # a list of volumes
    vg-tool lvchange -q --deltag "$tag" $created || say "the volumes keep the tag $tag, which does no harm"
}
