#!/bin/sh
# Each fuzz target runs for a minute, from its corpus or else from the golden files. They are a workspace of their own, so only
# this notices when a change of the crates breaks one. An input that fails is kept in target/fuzz.
# In steps: see tests/lib/steps.sh.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/steps.sh"
steps_are "$@" <<END
$(printf '%s\n' setup first_half second_half)
END
cd "$top/tests/fuzz"
triple=$(rustc -vV | sed -n 's/^host: //p')

# These are the flags of cargo-fuzz without a sanitizer. So neither that program nor a nightly Rust is needed.
setup() {
    RUSTFLAGS="--cfg fuzzing -Cpasses=sancov-module -Cdebug-assertions \
        $(printf ' -Cllvm-args=-sanitizer-coverage-%s' level=4 inline-8bit-counters pc-table trace-compares)" \
        cargo build -q --release --target "$triple" --target-dir "$top/target/fuzz"
}

fuzzes() {
    mkdir "$tmp/$1"
    seeds=corpus/$1
    [ -d "$seeds" ] || seeds=../golden
    "$top/target/fuzz/$triple/release/$1" -max_total_time=60 -timeout=60 -max_len=65536 -artifact_prefix="$top/target/fuzz/$1-" \
        "$tmp/$1" "$seeds" >"$tmp/$1.log" 2>&1 || { tail -n 30 "$tmp/$1.log" && echo "$1" >>"$tmp/failed"; }
    echo "$1: $(grep DONE "$tmp/$1.log")"
}
# quarter N: each fourth target.
quarter() { for target in $(basename -s .rs fuzz_targets/*.rs | sed -n "$1~4p"); do fuzzes "$target"; done; }
two_quarters() {
    quarter "$1" &
    quarter "$2"
    wait $!
    [ ! -e "$tmp/failed" ] || fail "these targets have failed: $(xargs <"$tmp/failed")"
}
first_half() { two_quarters 1 2; }
second_half() { two_quarters 3 4; }

run_steps
