#!/usr/bin/env bash
# Checks that the files which .dockerignore admits are enough to build the image, without Docker.
#
# Usage: scripts/image.sh [--help]
#
# Environment: RINGKV_BIN names a binary that `cargo build` has made from this checkout (default: the release build). Beside it,
# Cargo has listed every file that the compiler has read.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

main() {
    local words file
    read_options -- "$@"
    clean_up_at_exit
    require_cargo
    find_or_build_binary
    # shellcheck disable=SC2162 # Backslashes escape the spaces in paths.
    read -a words <"$BIN.d"
    ((${#words[@]} > 1)) || die "$BIN.d lists no sources"

    cd -P "$ROOT"
    [[ $(grep -nv '^!' .dockerignore) == '1:*' ]] ||
        die ".dockerignore has to exclude everything in its first line, and admit one path in each other line"
    TEMP=$(mktemp -d)
    sed -n 's/^!//p' .dockerignore | xargs cp -r --parents -t "$TEMP"
    # Unlike `cargo metadata`, this reports the same mistakes as a build.
    cargo fetch --manifest-path "$TEMP/Cargo.toml" --target host-tuple --locked --quiet ||
        die "Cargo refuses the manifest or the lock file among the files of the image"
    for file in "${words[@]:1}"; do
        [[ -e $TEMP/${file#"$PWD"/} ]] || die "the build reads $file, which .dockerignore leaves out"
    done
    say "image: Cargo accepts its files, and all $((${#words[@]} - 1)) sources are among them"
}

main "$@"
