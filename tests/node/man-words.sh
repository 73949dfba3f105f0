#!/bin/sh
# The manual is found by the words that admins search for, and has a section for each failure that the lab tries.
. "$(dirname -- "$0")/../lib/base.sh"
cd "$top"
# apropos searches the line after a page's name.
for word in 'high availability' failover degraded resync 'split brain' quorum fencing; do
    grep -q "^\.Nd .*$word" man/* || fail "apropos does not find $word"
done
for word in Failover Crash-loop N+1 anti-affinity 'Split brain' 'Live migration'; do
    grep -q "^\.Ss .*$word" man/* || fail "no heading has $word"
done
equal 'failures in fivenines-trouble(7)' "$(sed -n 's/^\.\\" failure: //p' man/fivenines-trouble.7 | sort)" \
    "$(for file in tests/failures/*.sh; do basename "$file" .sh; done | sort)"
