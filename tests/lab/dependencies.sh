#!/bin/sh
# cargo-deny finds no dependency with a known fault, a licence that deny.toml does not allow, or a foreign source.
. "$(dirname -- "$0")/../lib/base.sh"
tools=${XDG_CACHE_HOME:-$HOME/.cache}/fivenines/cargo-deny
PATH=$PATH:$tools/bin
if ! command -v cargo-deny >/dev/null; then
    if command -v micromamba >/dev/null; then
        micromamba create -q -y -p "$tools" -c conda-forge cargo-deny=0.19.0
    else
        cargo install -q --locked --root "$tools" cargo-deny@0.19.0
    fi
fi
cd "$top"
cargo fetch -q --locked
cargo deny --locked check bans licenses sources
cargo deny fetch db || echo 'the advisories are not updated'
git -C "${CARGO_HOME:-$HOME/.cargo}"/advisory-dbs/advisory-db-* log -1 --format='the newest advisory is of %cs' ||
    skip 'needs the advisories of RustSec'
cargo deny --locked check --disable-fetch advisories
