# Sourced by the tests of aoe-boot --guard: which frames of python/guarded_frames.py may pass. The test defines
# `passing FROM TO [PREFIX]', which prints those that do.
# shellcheck shell=sh disable=SC2034 # for the tests

# with_tags COUNTS KIND...
with_tags() {
    counts=$1
    shift
    for kind; do for count in $counts; do echo "$kind-$count"; done; done
}
honest=$(with_tags '0 1 2' honest-arp honest-advert honest-client honest-reply honest-other)
as_node='as-node as-node6 as-node-arp as-node-advert as-node-hidden'
# shellcheck disable=SC2086 # a list of kinds
everything="$(with_tags '0 1 2 3' aoe call call6 data $as_node to-node honest-arp honest-advert honest-client honest-reply honest-other)
tree-0 tree-cisco"

# arrive FROM TO KINDS [KIND]: that kind may arrive or not.
arrive() {
    # shellcheck disable=SC2086 # a list of kinds
    equal "from $1 to $2" "$(passing "$1" "$2" | xargs -n 1 | grep -vx "${4-}" | sort | xargs)" "$(printf '%s\n' $3 | sort | xargs)"
}
# guards_all SIDE: with the rules for the storage, between the guest and that side. A node may speak to a guest.
guards_all() {
    # Where the kernel finds no port behind two tags, the guard drops all that goes to a node.
    arrive guest "$1" "$honest $(with_tags '0 1' to-node)" to-node-2
    [ "$1" != other ] || {
        # shellcheck disable=SC2086 # a list of kinds
        arrive other guest "$honest $(with_tags '0 1 2' $as_node) tree-0 tree-cisco"
    }
}
