# Sourced after steps.sh by domu-new: the name, the volumes and the file of a domain.
# shellcheck shell=sh disable=SC2154,SC2034 # variables are domu-new's

# check_name NAME: checks a domain's name. The rules are stricter than Xen's, because the name is also the guest's host
# name and the prefix of its volume names.
check_name() {
    case $1 in
        '' | [!A-Za-z]* | *[!A-Za-z0-9_.-]* | Domain-0 | *--incoming | *--migratedaway)
            die "\`$1' is not a valid domain name: use a letter, and then letters, digits and _ . -"
            ;;
    esac
    [ ${#1} -le 63 ] || die "\`$1' is longer than 63 characters"
}

# making STEP...: xen-domctl makes the volumes and the file, and undoes that.
making() { xen-domctl new-domain --name "$name" --tag "$tag" "$@" </dev/null || { failure=$? && exit 1; }; }

# prepare_domain: checks that $name is unused, and chooses $vg if it is empty.
prepare_domain() {
    tag=unfinished.$(cat /proc/sys/kernel/random/uuid) domain_file=/etc/xen/$name.cfg
    making prepare -- "$vg" >"$work/group"
    read -r vg <"$work/group"
    on_failure xen-domctl new-domain --name "$name" --tag "$tag" undo
}

# create_mirror BYTES VG/LV...: one raid1, or two halves.
create_mirror() { making mirror -- "$disks" "$@"; }

# random_mac: prints the first five bytes of a random Ethernet address. The prefix aa marks it as locally administered.
random_mac() { printf aa && od -An -N4 -tx1 /dev/urandom | tr ' ' :; }

# keep_domain: the last step. Cancels the rollback.
keep_domain() { [ -e "$work/kept" ] || { keep_all && making keep; }; }
