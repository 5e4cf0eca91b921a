#!/usr/bin/env bash
# Checks that the files which .dockerignore admits are enough to build the image, without Docker and without compiling.
#
# Usage: scripts/image.sh [BINARY]
#
# BINARY is a ringkv that `cargo build` has made from this checkout, target/release/ringkv by default. Beside it, Cargo has
# listed every file that the compiler has read.
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd -P)
dependencies=$(realpath "${1:-${CARGO_TARGET_DIR:-$root/target}/release/ringkv}.d")
cd "$root"
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT

fail() {
    echo "image: $1" >&2
    exit 1
}

[[ $(grep -v '^!' .dockerignore) == '*' && $(head -n 1 .dockerignore) == '*' ]] ||
    fail ".dockerignore has to exclude everything in its first line, and admit one path in each other line"
sed -n 's/^!//p' .dockerignore | xargs cp -r --parents -t "$context"

cargo tree --manifest-path "$context/Cargo.toml" --edges no-dev --locked --offline >/dev/null ||
    fail "Cargo refuses the manifest or the lock file"

# shellcheck disable=SC2162 # Backslashes escape the spaces in paths.
read -a words <"$dependencies"
((${#words[@]} > 1)) || fail "$dependencies lists no sources"
for source in "${words[@]:1}"; do
    [[ -e $context/${source#"$root"/} ]] || fail "the build reads $source, which .dockerignore leaves out"
done
echo "image: Cargo accepts its files, and all $((${#words[@]} - 1)) sources are among them"
