#!/bin/sh
# A mistyped option or command gets a suggestion, with each of the four ways in which our programs read their arguments.
. "$(dirname -- "$0")/lib.sh"
requires script
PATH=$PATH:$top/scripts

# suggests WORD COMMAND: it fails on a terminal, and names the word.
suggests() {
    ! script -qec "$2" /dev/null >"$tmp/screen" || fail "$2: succeeds"
    grep -Eq -- "(did you mean|similar).*$1" "$tmp/screen" || fail "$2: $(cat "$tmp/screen")"
}
suggests --json 'cluster-stat --jsno'
suggests --shared 'clvm-lock --shard lock true'
suggests migrate 'xen-domctl migrat web node2'
suggests dmesg 'xen-domctl dmseg'
suggests --control 'aoe-vblade --contorl socket 0 0 eth1 disk'
suggests --interval 'aoe-warm --intreval 1 e0.0'
suggests lvcreate 'vg-tool lvcreat'
suggests --noheadings 'vg-tool lvs --nohaedings'
suggests --size 'domu-new web --sise 4G'

fails 3 vg-tool lvs --nohaedings
equal "what a script gets from vg-tool" "$(head -n 1 "$tmp/err")" "lvs: unrecognized option '--nohaedings'"
