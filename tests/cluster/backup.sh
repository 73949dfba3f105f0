#!/bin/sh
# A state directory that is put back from a backup does not have the later promises of its node. So the node
# has no vote until the others have brought it up to date.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/cluster.sh"
. "$top/tests/lib/spaces.sh"

token=500
conf 3
spaces 3
# shellcheck disable=SC2034 # for join
boot=b1
for number in 1 2 3; do settle "$number"; done
quorate 1 2 3
wait_for 30 members 1 3
copy() { rm -rf "${tmp:?}/$2" && cp -a "$tmp/$1" "$tmp/$2"; }
copy state2 old2
down 2 TERM
settle 2
# Host 3 has to know of this run. It is the only one that can tell, later.
wait_for 30 grep -q "$net.2 joined (incarnation 2)" "$tmp/join3.log"
down 3
wait_for 20 members 1 2
clvm-lock take --socket "$tmp/1.sock" --host D_web >"$tmp/out" || fail "$(cat "$tmp/out")"

# Host 1 is out of reach with its domain. Host 2 has an old disk, and host 3 knows nothing of the domain.
cut 1
down 2
copy old2 state2
# shellcheck disable=SC2034 # for join
boot=b2
settle 2
settle 3
told() { grep -q 'is an old copy' "$tmp/join2.log"; }
wait_for 20 told
fails 1 lock 2 -w 5 D_web -- true
fails 1 lock 3 -w 1 D_web -- true
mend 1
quorate 1 2 3
wait_for 30 members 1 3
fails 1 lock 2 -n D_web -- true

# One start after the copy was made, so that both runs have the same number.
copy state3 old3
down 3 TERM
settle 3
wait_for 30 grep -q "$net.3 joined" "$tmp/join3.log"
down 3
copy old3 state3
# shellcheck disable=SC2034 # for join
boot=b3
settle 3
told3() { grep -q 'is an old copy' "$tmp/join3.log"; }
wait_for 20 told3
wait_for 30 members 1 3

# After a disaster all nodes are restored from one backup, and go on.
for number in 1 2 3; do down "$number"; done
for number in 1 2 3; do copy "state$number" "all$number"; done
# shellcheck disable=SC2034 # for join
boot=b4
for number in 1 2 3; do settle "$number"; done
quorate 1 2 3
for number in 1 2 3; do down "$number" && copy "all$number" "state$number"; done
# shellcheck disable=SC2034 # for join
boot=b5
for number in 1 2 3; do settle "$number"; done
quorate 1 2 3
wait_for 30 members 1 3
