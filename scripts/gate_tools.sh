# shellcheck shell=bash
# The tools that the stages of scripts/test.sh need. This file is sourced after lib.sh, and never run.

# The release of conda-forge's redis-server whose replies the tests compare with. Some use Redis 7.0 as well.
REDIS_8_VERSION=8.8.0
HELM_PREFIX=$ROOT/target/helm-$HELM_VERSION

# note_missing_server VARIABLE NAME VERSION: notes NAME-server, unless VARIABLE has its path or it can be installed.
note_missing_server() {
    if [[ -n ${!1:-} ]]; then
        command -v "${!1}" >/dev/null || note_missing "${!1}" "correct $1"
    elif [[ ! -x $ROOT/target/$2-$3/bin/$2-server ]] && ! command -v micromamba >/dev/null; then
        note_missing "$2-server $3" "set $1 to its path, or install micromamba, with which this script fetches it"
    fi
}

# export_server VARIABLE NAME VERSION: installs NAME-server and sets VARIABLE to its path, unless that is set.
export_server() {
    [[ -z ${!1:-} ]] || return 0
    install_server "$2" "$3"
    export "$1=$ROOT/target/$2-$3/bin/$2-server"
}

note_missing_helm() {
    if ! command -v "${RINGKV_HELM:-helm}" >/dev/null && [[ ! -x $HELM_PREFIX/bin/helm ]] && ! command -v micromamba >/dev/null; then
        note_missing helm 'put it on the PATH, or install micromamba, with which this script fetches it'
    fi
}

# Installs the Helm that renders the chart in the tests and sets RINGKV_HELM to its path, unless the machine has one.
export_helm() {
    if command -v "${RINGKV_HELM:-helm}" >/dev/null; then return; fi
    [[ -x $HELM_PREFIX/bin/helm ]] || install_packages "$HELM_PREFIX" "kubernetes-helm=$HELM_VERSION"
    export RINGKV_HELM=$HELM_PREFIX/bin/helm
}

note_missing_servers() {
    note_missing_tools redis-cli:redis-tools redis-server openssl rclone haproxy
    if command -v redis-server >/dev/null && [[ $(redis-server --version) != *' v=7.0.'* ]]; then
        note_missing 'redis-server 7.0' 'put it first on the PATH; Debian 12 and Ubuntu 24.04 have that release'
    fi
    note_missing_server RINGKV_REDIS_8 redis "$REDIS_8_VERSION"
    note_missing_server RINGKV_VALKEY_9 valkey "$VALKEY_VERSION"
    note_missing_helm
}

note_missing_node() {
    note_missing_tools node:nodejs npm
    if command -v node >/dev/null && (($(node --print 'process.versions.node.split(".")[0]') < 20)); then
        note_missing 'Node.js 20 or later' "this is $(node --version)"
    fi
}

# note_missing_tools_of STAGE...
note_missing_tools_of() {
    local stages=" $* "
    note_missing_build_tools
    note_missing_tools chrt:util-linux git
    if [[ $stages =~ \ (format|lints)\  ]] && find_cargo; then
        cargo fmt --version &>/dev/null || note_missing rustfmt 'rustup component add rustfmt'
        cargo clippy --version &>/dev/null || note_missing clippy 'rustup component add clippy'
    fi
    if needs_servers "$@"; then note_missing_servers; fi
    if [[ $stages =~ \ (script-lints|smoke|manual|upgrade|clients|job-queue|workers|growth|rules|backlog|trouble|dashboard|budget)\  ]]; then
        note_missing_tools python3 redis-benchmark:redis-tools
        python3 -c 'import ensurepip, venv' 2>/dev/null || note_missing_package python3-venv python3-venv
    fi
    if [[ $stages =~ \ (clients|job-queue|workers|growth|rules|backlog|trouble|dashboard)\  ]]; then note_missing_node; fi
    if [[ $stages == *' image '* ]]; then note_missing_tools python3; fi
    if [[ $stages == *' script-lints '* ]]; then note_missing_tools shellcheck; fi
    if [[ $stages == *' dashboard '* ]]; then note_missing_tools "${CHROMIUM:-chromium}:chromium"; fi
    if [[ $stages == *' budget '* ]]; then note_missing_tools valgrind vgdb:valgrind; fi
}

# needs_servers STAGE...: whether one of them runs tests beside Redis and Valkey.
needs_servers() {
    [[ " $* " =~ \ (quick|node-tests|live-conformance)\  ]]
}

# require_tools_of STAGE...: installs what they need, or names all that is missing and exits. No test may then leave itself out.
require_tools_of() {
    note_missing_tools_of "$@"
    install_or_name_missing
    # A package may have brought another release than the one that is needed.
    note_missing_tools_of "$@"
    install_or_name_missing
    if needs_servers "$@"; then
        export_server RINGKV_REDIS_8 redis "$REDIS_8_VERSION"
        export_server RINGKV_VALKEY_9 valkey "$VALKEY_VERSION"
        export_helm
    fi
    export RINGKV_ALL_TESTS=1
}
