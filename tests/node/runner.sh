#!/bin/sh
# tests/run, in a checkout with a few made-up long tests: their order, their record, their steps and their evidence.
# Slow.
# shellcheck disable=SC2016 # the made-up tests' own commands
. "$(dirname -- "$0")/../lib/base.sh"
"$top/tests/run" --state >/dev/null || fail 'the real long tests cannot be planned'
requires git
unset TEST_LOGS TEST_TIMEOUT
mkdir -p "$tmp/tree/tests/lab" "$tmp/tree/tests/lib"
cd "$tmp/tree"
cp -r "$top/tests/run" "$top/tests/runner" tests/
cp "$top/tests/lib/base.sh" "$top/tests/lib/examples.sh" "$top/tests/lib/steps.sh" "$top/tests/lib/keep-evidence" tests/lib/
export ORDERS="$tmp"
# The emulator and its package, whatever this machine has.
mkdir "$tmp/bin"
stand_in() { printf '#!/bin/sh\n%s\n' "$2" >"$tmp/bin/$1" && chmod +x "$tmp/bin/$1"; }
stand_in qemu-system-x86_64 'echo QEMU 10'
stand_in dpkg-query 'if [ "$1" = -L ]; then realpath "$ORDERS/bin/qemu-system-x86_64"; else echo 7.2; fi'
stand_in dpkg '[ -z "$CHANGED" ] || echo "??5?????? $(realpath "$CHANGED")"'
PATH=$tmp/bin:$PATH
# a_test NAME [COMMENT] <TEXT. In it, `does WHAT' fails if there is the file $tmp/break-WHAT, and waits if there is hold-WHAT.
a_test() {
    printf '#!/bin/sh\n%s\n' "${2-}" >"tests/lab/$1.sh"
    cat - /dev/fd/3 3<&0 >>"tests/lab/$1.sh" <<'END'
. "$(dirname -- "$0")/../lib/base.sh"
cleanup 'echo cleaned >>"$ORDERS/cleaned"'
does() {
    echo "$1" | tee -a "$ORDERS/done" >"$tmp/daemon.log"
    [ ! -e "$ORDERS/break-$1" ] || fail 'on purpose'
    [ ! -e "$ORDERS/hold-$1" ] || cat "$ORDERS/hold-$1"
}
END
    chmod +x "tests/lab/$1.sh"
}
echo 'does a' | a_test a
echo 'does z' | a_test z
a_test s '# In steps: see tests/lib/steps.sh.' <<'END'
. "$top/tests/lib/steps.sh"
steps_are "$@" <<TABLE
setup
one
two one
three
finish
TABLE
setup() { does setup; }
finish() { does finish; }
run_steps does
END
echo target >.gitignore
git init -q . && git add . && git -c user.name=test -c user.email=test@example.org commit -qm tests
commit=$(git rev-parse --short=8 HEAD)

# runs STATUS 'WHAT...' ARGUMENT...: these things are done, in this order.
runs() {
    : >"$tmp/done"
    wanted_status=$1 order=$2
    shift 2
    fails "$wanted_status" tests/run "$@"
    equal "what tests/run $* does" "$(xargs <"$tmp/done")" "$order"
}
state() { tests/run --state "$1" | head -n 1 | tr -s ' '; }
verdicts() { awk '!/^#/ { print $2 }' tests/record.tsv | xargs; }
# recorded UNIT COLUMN VALUE
recorded() { awk -F '\t' -v OFS='\t' "\$1 == \"$1\" { \$$2 = \"$3\" } 1" tests/record.tsv >"$tmp/edited" && mv "$tmp/edited" tests/record.tsv; }

echo 'a step brings what it needs, and only --record writes the record'
equal 'the units' "$(tests/run --list lab/s lab/z | xargs)" 'lab/s:setup lab/s:one lab/s:two lab/s:three lab/s:finish lab/z'
runs 0 'setup one two finish' lab/s:two
[ ! -e tests/record.tsv ] || fail 'there is a record'
runs 2 '' lab/s:four
runs 2 '' --record --for soon

echo 'a killed run keeps all but the unit under way, and its test cleans up'
mkfifo "$tmp/hold-three"
start killed.log tests/run --record
wait_for 10 grep 'lab/s:two.*ok' "$tmp/killed.log"
: >"$tmp/cleaned"
kill -KILL "$pid"
wait_for 10 test -s "$tmp/cleaned"
rm "$tmp/hold-three"
equal 'the verdicts' "$(verdicts)" 'passed passed passed passed never never never'
state lab/a | grep -q "^lab/a passed $commit " || fail "$(state lab/a)"

echo 'the next run goes on there, as far as its time reaches'
recorded lab/a 5 3000
runs 0 'setup three finish' --record --for 5m lab/a lab/s:three
grep -q '1 need a longer run, of up to 50m' "$tmp/out" || fail "$(cat "$tmp/out")"
runs 0 'z a' --record lab/a lab/z
recorded lab/z 4 2001-01-01T00:00:00Z
runs 0 'z a' --record lab/a lab/z
: >"$tmp/done"
TEST_UNTIL=1 TEST_STEPS='' tests/lab/s.sh
equal 'the steps when the time is over' "$(xargs <"$tmp/done")" 'setup finish'

echo 'a failure keeps its evidence, and stops only the steps that need it'
touch "$tmp/break-one"
runs 1 'setup one setup three finish' --record lab/s
equal 'the counts' "$(tail -n 1 "$tmp/out")" '3 passed, 1 failed, 1 skipped'
kept=$(sed -n 's/^ *The evidence is in //p' "$tmp/out")
equal 'the evidence' "$(cat "$kept/daemon.log") $(tail -n 1 "$kept/test.log")" 'one FAIL: on purpose'
grep -q 'To run it again: .*tests/run lab/s:one$' "$tmp/out" || fail "$(cat "$tmp/out")"
state lab | grep -q "^lab/s:one failed $commit " || fail "$(state lab)"
last_fault() { tail -n 1 tests/faults.tsv | cut -f 1,4,5 | tr '\t' ' '; }
equal 'whose fault it was' "$(last_fault)" 'lab/s:one unknown on purpose'
sed -i 's/\tunknown\t/\tmine\t/' tests/faults.tsv
runs 2 '' --state
sed -i 's/\tmine\t/\ttest\t/' tests/faults.tsv

echo 'it is the first to run again, and stays in the record when it has passed'
rm "$tmp/break-one"
echo >>tests/lab/a.sh
runs 0 'setup one finish z' --record lab/s:one lab/z
state lab/s:one | grep -q "^lab/s:one unproven $commit+ .* failed 1 of 3 times, last at $commit (test)" || fail "$(state lab/s:one)"
git checkout -q tests/lab/a.sh

echo 'a pass counts only from a commit, and on the emulator of our scripts; the others run first'
is_unproven() {
    state lab/z | grep -q "^lab/z unproven .* $1" || fail "$(state lab/z)"
    recorded lab/a 2 never
    runs 0 'z a' --record lab/a lab/z
    state lab/z | grep -q "^lab/z passed $commit " || fail "$(state lab/z)"
}
is_unproven 'not from a committed tree'
equal 'its emulator' "$(grep ^lab/z tests/record.tsv | cut -f 7)" 'qemu-system-x86 7.2'
recorded lab/z 3 0123abcd
is_unproven 'no such commit'
mkdir "$tmp/patched"
cp "$tmp/bin/qemu-system-x86_64" "$tmp/patched/"
PATH=$tmp/patched:$PATH tests/run --record lab/z
is_unproven 'emulator (other: QEMU 10)'
CHANGED=$tmp/bin/qemu-system-x86_64 tests/run --record lab/z
is_unproven 'emulator (other: QEMU 10)'

echo 'hosts are not booted for a failed setup alone'
recorded lab/s:setup 2 failed
runs 0 'setup one two three finish' --record lab/s

echo 'other steps share the hosts of a failed one, unless something that has failed would wait for them'
recorded lab/s:two 2 failed
runs 0 'setup one two three finish' --record lab/s
recorded lab/s:three 2 failed
runs 0 'setup three finish setup one finish' --record lab/s:one lab/s:three
recorded lab/s:one 2 failed
recorded lab/z 2 failed
recorded lab/s:one 4 2001-01-01T00:00:00Z
runs 0 'setup one finish z setup three finish' --record lab/s:one lab/s:three lab/z

echo 'a failed check at the end brings the steps before it back'
touch "$tmp/break-finish"
runs 1 'setup three finish' --record lab/s:three
rm "$tmp/break-finish"
state lab/s:three | grep -q '^lab/s:three failed ' || fail "$(state lab/s:three)"

echo 'so does the check of what a test has left'
sed '/^finish/d; s/^run_steps/last_check=false; &/' tests/lab/s.sh >tests/lab/left.sh
chmod +x tests/lab/left.sh
runs 1 'setup one two three' lab/left
equal 'the counts' "$(tail -n 1 "$tmp/out")" '1 passed, 3 failed, 0 skipped'
rm tests/lab/left.sh

echo 'a test that does not say that it is in steps counts as a whole'
sed '/^# In steps/d' tests/lab/s.sh >tests/lab/whole.sh
chmod +x tests/lab/whole.sh
touch "$tmp/break-three"
runs 1 'setup one two three' lab/whole
equal 'the counts' "$(tail -n 1 "$tmp/out")" '0 passed, 1 failed, 0 skipped'
rm "$tmp/break-three" tests/lab/whole.sh

echo "two runs at once keep each other's results"
recorded lab/a 2 failed
recorded lab/z 2 failed
mkfifo "$tmp/hold-a"
start first.log tests/run --record lab/a
wait_for 10 grep -x a "$tmp/done"
runs 0 z --record lab/z
: >"$tmp/hold-a"
wait "$pid"
rm "$tmp/hold-a"
equal 'what has passed' "$(tests/run --state lab/a lab/z | grep -c '^lab/.  *passed')" 2

echo 'the release list passes at its frozen commit, and names what has happened since'
commits() { git add . && git -c user.name=test -c user.email=test@example.org commit -qm "$1" && git rev-parse --short=8 HEAD; }
tells() { grep -qx "$1" "$tmp/out" || fail "not said: $1: $(cat "$tmp/out")"; }
printf 'frozen -\nlab/a lab/s:two # lab/z\n' >tests/release.txt
frozen=$(commits list)
runs 1 '' --state release
sed -i "s/^frozen -/frozen $frozen/" tests/release.txt
commit=$(commits freeze)
touch "$tmp/break-two"
fails 1 tests/run --record release
runs 1 '' --state release
tells "It has not passed at $frozen: 1 are left.*"
rm "$tmp/break-two"
mkdir crates
seq 3 | tee crates/mend.rs >README.md
mended=$(commits mend)
runs 0 'setup one two finish' --record release
runs 0 '' --record release
runs 0 '' --state release
tells "It has passed at $frozen."
tells 'Lines of the product that have changed since: 3.'
tells "lab/s:two failed at $commit, nobody knows whose fault: on purpose; run again, and passed at $mended"
tells "Passed at $mended, after a change of 3 lines: lab/s:setup lab/s:one lab/s:two lab/s:finish"

echo "a test can blame the machine"
echo 'echo FAIL: no space; exit 79' | a_test full
runs 1 '' --record lab/full
equal 'whose fault it was' "$(last_fault)" 'lab/full machine no space'
rm tests/lab/full.sh

echo 'a test that hangs has failed'
mkfifo "$tmp/hold-z"
export TEST_TIMEOUT=1
fails 1 tests/run lab/z
grep -q 'FAILED (not done after 1 s)' "$tmp/out" || fail "$(cat "$tmp/out")"

echo 'a record with a conflict is not overwritten'
echo '<<<<<<< HEAD' >>tests/record.tsv
runs 2 '' --record
grep -q 'record.tsv:11: ' "$tmp/err" || fail "$(cat "$tmp/err")"
