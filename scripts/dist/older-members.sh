# Sourced by scripts/install, and a part of each package's preinst.
# shellcheck shell=sh

# refuse_older_members WHO: fails while the cluster of this host runs, and has a member before 0.6.0. This version would refuse
# that member, and the side without the majority would be fenced with its guests. The installed cluster-stat may be of any
# release, and jq may be missing.
refuse_older_members() {
    # The exit status is 1 without a majority. Without a daemon there is no output.
    nodes=$(timeout 60 cluster-stat nodes --json 2>/dev/null) || [ $? != 124 ] || {
        echo "$1: nothing is installed, because cluster-stat does not say which versions the cluster runs: try again" >&2
        return 1
    }
    case $nodes in
        *'"version":'*) too_old='"version":"(<|0\.[0-5]\.)' ;;
        # A cluster-join before 0.4.0 knows no versions, not even its own.
        *) too_old=. ;;
    esac
    older=$(printf '%s\n' "$nodes" | grep '"state":"member"' | grep -E "$too_old" | sed 's/.*"name":"\([^"]*\)".*/\1/' | paste -s -d ' ' -)
    [ -n "$older" ] || return 0
    echo "$1: nothing is installed, because these hosts run a fivenines before 0.6.0: $older" >&2
    echo "First upgrade all hosts to 0.6.0. Or stop the guests and cluster-join on all hosts, and then install this version on each." >&2
    return 1
}
