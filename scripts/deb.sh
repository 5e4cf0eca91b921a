#!/usr/bin/env bash
# Builds the Debian package into target/debian, with the man page and the completions that the binary prints, and the licence notices.
#
# Usage: scripts/deb.sh [--help]
#
# Needs cargo-deb (`cargo install cargo-deb`) and python3.
# Environment: RINGKV_BIN names the binary to pack (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

main() {
    local assets packed shell
    read_options -- "$@"
    cd "$ROOT"
    require_cargo
    cargo deb --version &>/dev/null || die "cargo-deb is missing; install it with: cargo install cargo-deb"
    require_tool python3 python3
    find_or_build_binary
    packed=$(release_binary)
    [[ $BIN -ef $packed ]] || install -D "$BIN" "$packed"
    assets=$(dirname "$packed")/assets
    mkdir -p "$assets"
    "$BIN" man | gzip -9n >"$assets/ringkv.1.gz"
    for shell in bash zsh fish; do
        "$BIN" completions "$shell" >"$assets/ringkv.$shell"
    done
    python3 scripts/notices.py "$assets/NOTICES.txt" || die "the licence notices could not be made, see above"
    cargo deb --no-build --strip
}

main "$@"
