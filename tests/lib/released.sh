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

# released_packages COMMIT: $old is a folder with the Debian packages of that commit. They are built once and then cached.
released_packages() {
    old=${FIVENINES_CACHE:-$HOME/.cache/fivenines}/released-packages-$1
    [ ! -d "$old" ] || return 0
    git -C "$top" cat-file -e "$1" || skip "needs the commit $1"
    git clone -q --no-checkout "$top" "$tmp/source"
    git -C "$tmp/source" checkout -q "$1"
    CARGO_INCREMENTAL=0 cargo build -q --locked --manifest-path "$tmp/source/Cargo.toml" --target-dir "$tmp/target" --profile lab \
        --workspace --exclude cluster-sim --exclude nines-lab --bins
    COMPRESSION=1 "$tmp/source/scripts/package" --built "$tmp/target/lab" --out "$tmp/built" >/dev/null
    mkdir -p "${old%/*}"
    mv "$tmp/built" "$old"
    rm -rf "$tmp/source" "$tmp/target"
}
