# Sourced after base.sh: from here on, cargo and rustc are the oldest that Cargo.toml names, and can build for arm64.
# They come from rustup, or else from conda-forge.
# shellcheck shell=sh disable=SC2154 # top is base.sh's
oldest=$(sed -n 's/^rust-version = "\(.*\)"/\1.0/p' "$top/Cargo.toml")
arm64=aarch64-unknown-linux-gnu
toolchain=${XDG_CACHE_HOME:-$HOME/.cache}/fivenines/rust-$oldest
if [ ! -d "$toolchain/lib/rustlib/$arm64" ]; then
    rm -rf "$toolchain"
    if rustup toolchain install --no-self-update --profile minimal --target $arm64 "$oldest"; then
        ln -s "$(rustc "+$oldest" --print sysroot)" "$toolchain"
    else
        requires micromamba
        micromamba create -q -y -p "$toolchain" -c conda-forge --no-deps "rust=$oldest" "rust-std-$arm64=$oldest" \
            "rust-std-$(uname -m)-unknown-linux-gnu=$oldest"
    fi
fi
export PATH="$toolchain/bin:$PATH" CARGO_TARGET_DIR="$top/target/oldest-rust"
equal 'the compiler' "$(rustc --version | cut -d ' ' -f 2)" "$oldest"
