#!/bin/sh
# With a Rust that is too old or missing, the README's commands stop at once, and name the command that gets a newer one.
. "$(dirname -- "$0")/../lib/base.sh"
needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' "$top/Cargo.toml")
# With only these programs, a script that goes on can install nothing, and prints further errors.
mkdir "$tmp/bin"
for program in dirname sed sort; do ln -s "$(command -v $program)" "$tmp/bin/"; done
has() { printf '#!/bin/sh\necho "%s (built from a source tarball)"\n' "$*" >"$tmp/bin/$1" && chmod +x "$tmp/bin/$1"; }
# all_stop CAUSE COMMAND
all_stop() {
    for script in test 'test --quick' demo 'demo --standby' package install-deps; do
        # shellcheck disable=SC2086 # with its option
        fails 2 env -i PATH="$tmp/bin" "$top"/scripts/$script
        equal "what scripts/$script says" "$(cat "$tmp/out" "$tmp/err" | sed 2d)" "fivenines needs Rust $needed or later, and $1.
    $2"
    done
}

apt=$(readme_block rustc-web)
grep -q "Rust $needed" "$top/README.md" || fail 'the README names another version'
all_stop 'rustc is missing' "$apt"
for version in 1.63.0 1.85.1; do
    has rustc $version
    all_stop "rustc is $version" "$apt"
done
has rustc "$needed.0"
all_stop 'cargo is missing' "$apt"
has cargo 1.65.0 && has rustup 1.27.1
all_stop 'cargo is 1.65.0' 'rustup update stable && rustup default stable'
has cargo 1.200.0-nightly
fails 0 env -i PATH="$tmp/bin" "$top/scripts/check-rust"
