# For tests whose fence devices cannot really reset a host.
# shellcheck shell=sh disable=SC2034,SC2016 # for those tests; a command for a host

# A command for a member: an administrator's word in cluster.conf stands for all trials.
vouches_for_devices='next=$(($(cluster-stat --json | jq .config_version) + 1))
    cluster-conf show | sed "1s/config_version=\"[0-9]*\"/config_version=\"$next\"/; s|<unproven |<method |; s|</unproven>|<proof/></method>|" |
        cluster-conf update -'
