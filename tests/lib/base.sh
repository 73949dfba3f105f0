# Sourced by every test: what a system test needs and how it cleans up behind itself.
# A test is a plain program: exit 0 passed, 77 skipped (with the reason on stderr), else failed.
# shellcheck shell=sh
set -eu

top=$(CDPATH='' cd -- "$(dirname -- "$0")/../.." && pwd)
# The benchmarks lie one folder deeper than the tests.
[ -e "$top/tests/lib/base.sh" ] || top=${top%/*}
# Where the binaries under test are; scripts/test builds them before it runs this.
BIN=${BIN:-$top/target/debug}
# shellcheck disable=SC2034 # for the tests
EXAMPLES=${EXAMPLES:-$BIN/examples}
# Debian's Python has the modules that scripts/install-deps brings. One of pyenv also takes eight times as long to start.
PATH=$BIN:$top/tests/lib/bin:$PATH:/usr/sbin:/sbin
tmp=$(mktemp -d "${TMPDIR:-/tmp}/fivenines-test.XXXXXX")
export LC_ALL=C BIN TEST_FOLDER="$tmp"
# xl's process for a domain is found by its log, and other tests have domains of the same names.
export XL_LOGS="$tmp"

cleanups=
started=
evidence=
# A command that checks what a passed test has left, while its processes still run. If it fails, the exit status is 78.
last_check=:
# cleanup COMMAND: run it when the test ends, however it ends, last registered first.
cleanup() { cleanups="$1
$cleanups"; }

# A failure keeps the logs of $tmp in the folder $evidence.
keep_evidence() {
    evidence=${TEST_EVIDENCE:-$top/target/test-evidence/$(basename "$0" .sh)-$(date +%Y%m%d-%H%M%S)-$$}
    "$top/tests/lib/keep-evidence" "$tmp" "$evidence"
    [ -n "${TEST_EVIDENCE-}" ] || echo "The evidence is in $evidence" >&2
}

run_cleanups() {
    status=$?
    trap - EXIT
    # A second signal must not interrupt the clean-up.
    trap '' INT TERM
    set +e
    # The output of a benchmark is its table.
    [ "$status" != 0 ] || ("$last_check") >&2 || status=78
    case $status in 0 | 77 | 130) ;; *) keep_evidence ;; esac
    # All processes are told to end before the first one is waited for.
    for command in $started; do was_started "$command" && kill "$command" && kill -CONT "$command"; done 2>/dev/null
    # Not in a pipe: only this shell can wait for what it started.
    while IFS= read -r command; do
        [ -z "$command" ] || eval "$command" </dev/null
    done >&2 <<COMMANDS
$cleanups
COMMANDS
    rm -rf "$tmp"
    exit "$status"
}
trap run_cleanups EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# fail MESSAGE...: end the test as failed.
fail() {
    printf 'FAIL: %s\n' "$*" >&2
    exit 1
}

# skip REASON...: end the test as skipped.
skip() {
    printf 'skipped: %s\n' "$*" >&2
    exit 77
}

# requires PROGRAM...: skip unless every program is there.
requires() {
    for program in "$@"; do
        command -v "$program" >/dev/null || skip "needs $program"
    done
}

requires_root() { [ "$(id -u)" = 0 ] || skip "needs root"; }

# equal WHAT GOT WANTED: compare two strings exactly.
equal() {
    [ "$2" = "$3" ] || fail "$1: got '$2', wanted '$3'"
}

# fails STATUS COMMAND...: run it, expect that exit status; output goes to $tmp/out and $tmp/err.
fails() {
    wanted=$1
    shift
    got=0
    "$@" >"$tmp/out" 2>"$tmp/err" || got=$?
    [ "$got" = "$wanted" ] || {
        cat "$tmp/out" "$tmp/err" >&2
        fail "'$*' exited with $got, wanted $wanted"
    }
}

# wait_for SECONDS COMMAND...: runs the command until it succeeds. The time is plenty on an idle machine. On a
# busy one everything takes longer, so the test fails only after four times as long. The command finds the number of its
# failures in $looks.
wait_for() {
    deadline=$(($(date +%s) + 4 * $1))
    shift
    looks=0
    until "$@" >/dev/null 2>&1; do
        [ "$(date +%s)" -lt "$deadline" ] || fail "gave up waiting for: $*"
        # In a long wait the looks would take a processor from what is waited for.
        looks=$((looks + 1)) look_pause=0.05
        [ "$looks" -le 6 ] || look_pause=0.15
        [ "$looks" -le 20 ] || look_pause=0.3
        sleep "${between_looks:-$look_pause}"
    done
    looks=0
}

# netns NAME: a network namespace with loopback up, deleted at the end. Names are made unique to
# this test: use "$(ns NAME)" for the real one.
ns() { printf 'fn%s-%s' "$$" "$1"; }
netns() {
    requires_root
    requires ip
    ip netns add "$(ns "$1")"
    cleanup "ip netns del $(ns "$1")"
    ip -n "$(ns "$1")" link set lo up
}

# veth A B: two namespaces joined by one cable; both ends are called eth1.
veth() {
    ip link add name eth1 netns "$(ns "$1")" type veth peer name eth1 netns "$(ns "$2")"
    ip -n "$(ns "$1")" link set eth1 up
    ip -n "$(ns "$2")" link set eth1 up
}

# in_ns NAME COMMAND...: run it in that namespace.
in_ns() {
    name=$(ns "$1")
    shift
    ip netns exec "$name" "$@"
}

# start LOG COMMAND...: run it in the background with its output in $tmp/LOG; $pid is its
# process, which is ended with the test.
start() {
    log=$tmp/$1
    shift
    # The caller may read the log before the new process has opened it, and must not find an earlier one's lines.
    : >"$log"
    "$@" >"$log" 2>&1 </dev/null &
    pid=$!
    started="$started $pid"
    cleanup "end $pid"
}

# was_started PID: whether this test has started that process. Linux may have only 32,768 numbers, which tests use up
# within a minute. So the number of a process that has ended can be another test's by now.
was_started() {
    grep -qszxF "TEST_FOLDER=$tmp" "/proc/$1/environ" || [ "$(process_group "$1")" = "$(process_group $$)" ]
}
process_group() { sed 's/.*) . [0-9]* //; s/ .*//' "/proc/$1/stat" 2>/dev/null; }

# end PID: ends that process of this test, even if it is stopped or ignores signals, and waits until it has
# ended.
end() {
    was_started "$1" && kill "$1" 2>/dev/null || return 0
    kill -CONT "$1" 2>/dev/null || :
    patience=60
    while [ "$patience" -gt 0 ] && running "$1"; do
        sleep 0.05
        patience=$((patience - 1))
    done
    kill -KILL "$1" 2>/dev/null || :
    wait "$1" 2>/dev/null || :
}
# running PID: whether the process runs. One that has ended and was not waited for does not run. Its first thread can
# end before the others, which still hold its files and locks.
running() { grep -qs ') [^ZX] [^)]*$' "/proc/$1"/task/*/stat; }

# private_mounts: starts the test again in a mount namespace of its own, so that its mounts are gone however
# it ends. Call it first, because what the test has done before is done again.
private_mounts() {
    requires_root
    requires unshare
    [ "${private-}" = "$0" ] || {
        rm -rf "$tmp"
        exec env private="$0" unshare -m "$0"
    }
}

# mount_point FOLDER: makes it if this machine lacks it. Its removal would end the mounts of other tests too, so the last
# of them removes it.
mount_point() {
    if [ -z "${made_folders-}" ]; then
        made_folders=${TMPDIR:-/tmp}/fivenines-test-folders
        exec 7>>"$made_folders"
        flock -s 7
        # shellcheck disable=SC2016 # for the end of the test
        cleanup 'flock -u 7; flock -n 7 && { xargs -r rmdir <"$made_folders"; : >"$made_folders"; flock -u 7; }'
    fi
    [ -d "$1" ] || { mkdir "$1" 2>/dev/null && echo "$1" >&7; } || [ -d "$1" ]
}

. "$top/tests/lib/examples.sh"
