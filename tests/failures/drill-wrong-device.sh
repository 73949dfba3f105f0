# The other host's fence device switches node3, a machine that is not in the cluster. fire-drill must notice that.
# Needs the power switch.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
# plug FROM TO
plug() {
    version=$(ask cluster-stat --json | jq '.config_version + 1')
    on "$here" 'cluster-conf show' | sed "s/config_version='[0-9]*'/config_version='$version'/; s/plug='$1'/plug='$2'/" |
        on "$here" 'FENCE_PATH=/opt/fivenines cluster-conf update -'
}
plug "$other" node3
begins_drill
! wait "$drilling" || fail "$(cat "$tmp/drill.log")"
cat "$tmp/drill.log"
grep -q "^fence *FAILED .*$other still runs the guest" "$tmp/drill.log" || fail 'the drill has failed for another reason'
"$LAB" wait node3 off --timeout 1
"$LAB" kill "$other"
boots "$other"
wait_for 60 all_joined
plug node3 "$other"
await "$here" 60 'xen-domctl remove --force --volumes fire-drill'
ends_drill
