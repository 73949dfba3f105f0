#!/bin/sh
# The Rust that the README names compiles all programs, for this machine and for arm64.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/oldest-rust.sh"
requires aarch64-linux-gnu-gcc
cd "$top"
cargo check --locked --workspace --bins
cargo check --locked --workspace --bins --target $arm64
