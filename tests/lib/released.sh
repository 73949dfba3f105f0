# Sourced after base.sh by the tests that run programs of a released version.
# shellcheck shell=sh disable=SC2154 # tmp and top are base.sh's

# released COMMIT PROGRAM...: $old is a folder with these programs of that commit. They are built once and then cached.
# A benchmark sets $optimised.
released() {
    commit=$1 old=${FIVENINES_CACHE:-$HOME/.cache/fivenines}/released${optimised:+-lab}$(printf -- -%s "$@")
    shift
    [ ! -d "$old" ] || return 0
    git -C "$top" cat-file -e "$commit" || skip "needs the commit $commit"
    mkdir "$tmp/source" "$tmp/built"
    git -C "$top" archive "$commit" | tar -C "$tmp/source" -x
    # shellcheck disable=SC2046 # a list of options
    CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 cargo build -q --locked --manifest-path "$tmp/source/Cargo.toml" \
        --target-dir "$tmp/target" ${optimised:+--profile lab} $(printf ' --bin %s' "$@")
    (cd "$tmp/target/$([ -n "${optimised-}" ] && echo lab || echo debug)" && mv "$@" "$tmp/built/")
    mkdir -p "${old%/*}"
    mv "$tmp/built" "$old"
}
