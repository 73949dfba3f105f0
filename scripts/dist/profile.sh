# For /etc/profile.d: a login shows one line if the cluster is not healthy. See cluster-stat(8).
# shellcheck shell=sh

# Only a person at a terminal gets it, because scp and the commands of ssh need their output for themselves.
if [ "${-#*i}" != "$-" ] && [ -t 1 ] && [ -e /etc/cluster/cluster.conf ] && [ -x /usr/sbin/cluster-stat ] && [ ! -e ~/.hushlogin ]; then
    (
        status=0
        line=$(timeout --foreground --kill-after 1 3 /usr/sbin/cluster-stat --check 2>/dev/null </dev/null) || status=$?
        # With 3, this user may not ask.
        case $status in
            1 | 2) printf '%s: see cluster-stat\n' "${line%% | *}" ;;
            124 | 137) echo 'CLUSTER UNKNOWN - no answer within 3 s: see cluster-stat' ;;
        esac
    )
fi
