#!/usr/bin/env bash
# Lints the scripts: shellcheck for shell, ruff and mypy (strict) for Python. A stage of the gate (scripts/test.sh).
#
# Usage: scripts/lint.sh [--help]
#
# Checks every script that git tracks, except the older ones in the list NOT_LINTED. When you rewrite one of those, remove it from
# the list. shellcheck comes from its Debian package; ruff and mypy are installed from PyPI into target/lint.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

NOT_LINTED=(
    .ci/run
    scripts/{bench,budget,clients,cost,failover_bench,growth,lib,miri,mutations,smoke,soak,start_cluster,stop_cluster,tail,test}.sh
    bench/drivers/{bench,budget,cost,failover_bench,growth,tail}.py
    scripts/smoke.py
    scripts/clients/suite.py
    bench/drivers/measure/{__init__,bar_chart,basics,latency_breakdown,load,results,rows,servers}.py
)

# new_scripts PATTERN...: prints the tracked files that match a pattern and are not in NOT_LINTED, one per line.
new_scripts() {
    git -C "$ROOT" ls-files -- "$@" | grep -vxFf <(printf '%s\n' "${NOT_LINTED[@]}") || true
}

# Sets LINT to a virtual environment with ruff and mypy. It is created once, under a lock, and again when the requirements change.
require_linters() {
    local wanted=$ROOT/scripts/lint-requirements.txt
    LINT=$ROOT/target/lint
    require_python_venv
    mkdir -p "$ROOT/target"
    exec 7>"$ROOT/target/lint.lock"
    flock -w 600 7 || die "waited 10 minutes for $ROOT/target/lint.lock"
    if ! cmp -s "$wanted" "$LINT/installed.txt"; then
        say "installing ruff and mypy from PyPI into target/lint"
        rm -rf "$LINT"
        python3 -m venv "$LINT" </dev/null 7<&- || die "python3 -m venv $LINT failed, see above"
        timeout 300 "$LINT/bin/python" -m pip install --quiet --disable-pip-version-check -r "$wanted" </dev/null 7<&- \
            || die "pip could not install what scripts/lint-requirements.txt lists, see above"
        cp "$wanted" "$LINT/installed.txt"
    fi
    exec 7>&-
}

main() {
    local shell python
    read_options -- "$@"
    cd "$ROOT"
    require_tool shellcheck shellcheck
    require_linters
    mapfile -t shell < <(new_scripts '*.sh' .ci/run)
    mapfile -t python < <(new_scripts '*.py')
    shellcheck --external-sources -- "${shell[@]}"
    if ((${#python[@]})); then
        "$LINT/bin/ruff" check --quiet --no-cache --line-length 140 --extend-select I,UP,B,ANN -- "${python[@]}"
        MYPYPATH=scripts:bench/drivers "$LINT/bin/mypy" --strict --no-error-summary --cache-dir "$LINT/cache" \
            --follow-imports silent -- "${python[@]}"
    fi
    say "no complaint about ${#shell[@]} shell and ${#python[@]} Python files"
}

main "$@"
