#!/usr/bin/env bash
# Checks that the files which .dockerignore admits are enough to build the image, without Docker. Makes the licence notices of
# all packages from these files, and checks that they have those of jemalloc, Lua and ring.
#
# Usage: scripts/image.sh [--help]
#
# Environment: RINGKV_BIN names a binary that `cargo build` has made from this checkout (default: the release build). Beside it,
# Cargo has listed every file that the compiler has read.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# check_notice NAME HOLDER: the notices list that software, and have a copyright line of its holder.
check_notice() {
    grep -q "^\* .*\<$1\>" "$TEMP/NOTICES.txt" || die "the licence notices do not list $1: see scripts/notices.py"
    grep -q "^Copyright .*$2" "$TEMP/NOTICES.txt" || die "the licence notices lack the copyright of $2 for $1: see scripts/notices.py"
}

main() {
    local words file
    read_options -- "$@"
    clean_up_at_exit
    require_cargo
    require_tool python3 python3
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

    python3 "$TEMP/scripts/notices.py" "$TEMP/NOTICES.txt" || die "the licence notices cannot be made from the files of the image"
    check_notice jemalloc 'Jason Evans'
    check_notice Lua 'Lua.org, PUC-Rio'
    check_notice ring 'Brian Smith'
    say "image: each linked crate has a licence text, and the notices have those of jemalloc, Lua and ring"
}

main "$@"
