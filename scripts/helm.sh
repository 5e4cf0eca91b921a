#!/usr/bin/env bash
# Tries the Helm chart with the real API server, controllers and scheduler of Kubernetes: install, 3 to 5 to 3 nodes, a lost volume,
# upgrades, backups and uninstall, under load. Fails if a request gets an error, or a write is lost or counted twice.
# A small program takes the place of the kubelet. It runs the pods' commands, probes and hooks as local processes, without an image.
#
# Usage: scripts/helm.sh [--scenario NAME]
#
#   --scenario NAME  only this one: `values` (what the chart accepts and refuses), `plain` (the default values), `secure`
#                    (TLS, zones, an existing Secret, a ServiceMonitor and backups on a volume), `cache` (full nodes, backups
#                    in S3, and a restore), `standby` (a continuous backup in S3, and a takeover) or `upgrade`
#                    (from the chart and the binary of the previous release, with a stale DNS)
#   --help           this text
#
# It needs root, because it runs in namespaces of its own, from which no network can be reached. Helm, etcd, Kubernetes' servers,
# bubblewrap and rclone (1.65 or later) are taken from the PATH. If one is missing, micromamba installs them from conda-forge into
# target/kubernetes. Rollbacks are also tried with Helm 3, which it calls `helm3`.
# Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

PROGRAMS=(helm helm3 etcd kube-apiserver kube-controller-manager kube-scheduler bwrap rclone)
PACKAGES=("kubernetes-helm=$HELM_VERSION" etcd kubernetes-server=1.34 bubblewrap rclone)
SECONDS_MAX=3600
# unshare ignores SIGTERM, so clean_up need not wait before it kills it.
CHILD_SECONDS_MAX=1
SCENARIO=''

require_kubernetes() {
    PATH=$ROOT/target/kubernetes/bin:$PATH
    if hash "${PROGRAMS[@]}" 2>/dev/null; then return; fi
    command -v micromamba >/dev/null || die "install micromamba, or put these programs on the PATH: ${PROGRAMS[*]}"
    install_packages "$ROOT/target/kubernetes" "${PACKAGES[@]}"
    install_packages "$ROOT/target/helm3" kubernetes-helm=3.19
    ln -sf ../../helm3/bin/helm "$ROOT/target/kubernetes/bin/helm3"
}

# print_logs STATUS: prints the end of each log if the test failed. clean_up calls it.
print_logs() {
    if (($1)); then find "$TEMP" -maxdepth 1 -name '*.log' -exec tail -n 25 {} +; fi
}

main() {
    read_options --scenario=SCENARIO -- "$@"
    ((EUID == 0)) || die "run this as root: each pod gets a network namespace and the user of the image"
    clean_up_at_exit
    require_tool python3 python3
    require_tool openssl openssl
    require_tool ip iproute2
    require_tool pgrep procps
    find_or_build_binary
    RINGKV_BIN=$BIN "$ROOT/scripts/upgrade.sh" --build-only
    require_kubernetes
    TEMP=$(mktemp -d)
    mkdir "$TEMP/previous"
    git -C "$ROOT" archive "$PREVIOUS_COMMIT:deploy/helm/ringkv" | tar -x -C "$TEMP/previous"
    # All processes and network devices end with these namespaces.
    run_interruptible unshare --net --pid --mount-proc --kill-child timeout "$SECONDS_MAX" env PYTHONPATH="$ROOT/scripts" \
        python3 -m chart --binary "$BIN" --previous-binary "$PREVIOUS_BIN" --state "$TEMP" ${SCENARIO:+--scenario "$SCENARIO"}
}

main "$@"
