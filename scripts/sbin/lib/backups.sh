# Sourced after steps.sh by domu-backup and domu-restore: what xen-domctl knows about the volumes of the domain $name.
# shellcheck shell=sh disable=SC2154,SC2034 # variables are shared with the programs
run=${XEN_DOMCTL_RUN:-/run/xen-domctl}

# `xen-domctl backup-plan' decides which volumes to read. Each field of its JSON answer becomes a shell variable.
plan() {
    answer=$(xen-domctl backup-plan -- "$name" ${file:+"$file"}) || { failure=$? && exit 1; }
    answer=$(printf '%s\n' "$answer" | jq -r 'to_entries[] | "\(.key)=\([.value] | flatten | join(" ") | @sh)"')
    eval "$answer"
}

# Keeps a stopped domain from starting meanwhile. On this host, xen-domctl's lock file does that. Other hosts
# cannot start the domain, because its volumes are activated exclusively here.
hold_stopped() {
    (umask 077 && mkdir -p "$run")
    exec 6>>"$run/$name.lock"
    flock -n 6 || refuse "$name: xen-domctl is at work on it: try again"
    plan
    [ -z "$state" ] || refuse "$name: has just started: try again"
    [ -z "$open" ] || refuse "$name: is stopped, but this is in use here: $open"
}
