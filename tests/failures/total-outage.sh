# Everything loses its power, and comes back in a random order, or in the one of $ORDER. Nobody types anything.
# Needs the witness.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
kill -KILL "$witness"
"$LAB" kill "$other"
"$LAB" kill "$here"
for machine in ${ORDER:-$(shuf -e witness node1 node2)}; do
    echo "    $machine starts"
    if [ "$machine" = witness ]; then witness_starts; else "$LAB" start "$machine" >/dev/null; fi
done
# On a slow machine the last host may take more than its minute, and is fenced.
is_back() { for host in node1 node2; do boots "$host" || :; done && all_joined; }
wait_for 60 is_back
comes_back
