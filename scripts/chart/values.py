"""What the chart accepts and refuses, and what it makes of names. No pod runs."""

import json
import shutil
import subprocess
from pathlib import Path

from .basics import Json, run
from .control_plane import CORE, NAMESPACE
from .machines import Machines
from .release import CHART, flags

SETS = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets"
UNUSUAL_VALUES: Json = {
    "bindAddress": "::",
    "resources": None,
    "settings": {"maxmemory": 4_000_000_000, "appendonly": False, "save": "60 1", "read_repair_chance": "0.1", "loglevel": False},
    "settings.timeout": "300",
    "settings.hint_bytes_max": "64mb",
    "backup.enabled": True,
    "sentinel.enabled": False,
    "service": {"type": "LoadBalancer", "port": 7000, "annotations": {"a": "b"}},
    "persistence.storageClass": "fast",
    "podLabels": {"a": "b"},
    "podAnnotations": {"a": "b"},
    "imagePullSecrets": [{"name": "registry"}],
    "tolerations": [{"operator": "Exists"}],
    "nodeSelector": {"a": "b"},
}


def check(machines: Machines) -> None:
    run("helm", "lint", "--strict", CHART)
    version = run(str(machines.binary), "--version").split()[1]
    assert f"ringkv:{version}" in run("helm", "template", CHART), "appVersion is not the version of the binary"
    expect_refusal("ringkv", {"replicaCount": 2}, "replicaCount")
    expect_refusal("ringkv", {"replicas": 5}, "replicas")
    expect_refusal("ringkv", {"settings.write_quorum": 3}, "ringkv set write_quorum=")
    expect_refusal("ringkv", {"settings.requirepass": "x"}, "the chart sets it")

    expect_refusal("ringkv", {"backup": {"enabled": True, "remote": ":s3,secret_access_key=x:bucket"}}, "backup.existingSecret")

    longest_name = 53 * "x"
    run("helm", "install", longest_name, CHART, *flags({**UNUSUAL_VALUES, "replicaCount": 0}))
    [installed] = machines.api.items(SETS)
    file = machines.api.state / "cluster.toml"
    text = installed["spec"]["template"]["metadata"]["annotations"]["ringkv/cluster.toml"]
    file.write_text(text.replace("[server]", "[server]\ndir = 'data'"))
    run(str(machines.binary), "check", str(file))
    expect_refusal(longest_name, {"tls.enabled": True}, "tls.enabled cannot change")
    run("helm", "uninstall", longest_name)
    check_names_and_image(machines)
    for helm in ["helm", "helm3"]:
        check_rollback(machines, helm)
    check_aliases(machines)


def check_names_and_image(machines: Machines) -> None:
    digest = "sha256:" + 64 * "0"
    values = {"fullnameOverride": "no", "nameOverride": "on", "zones.enabled": True, "resources.limits": {"memory": "512Mi", "cpu": 0.25}}
    run("helm", "install", "text", CHART, *flags({**values, "image.tag": 20261231, "image.digest": digest, "replicaCount": 0}))
    [container] = machines.api.call("GET", f"{SETS}/no")["spec"]["template"]["spec"]["containers"]
    assert container["image"] == f"ringkv:20261231@{digest}"
    assert container["resources"]["requests"] == {"memory": "512Mi", "cpu": "250m"}
    run("helm", "uninstall", "text")
    assert "fsGroup:" not in run("helm", "template", CHART, "--api-versions", "security.openshift.io/v1")


def check_rollback(machines: Machines, helm: str) -> None:
    """A rollback keeps a password that was changed meanwhile, also if it leads to the previous chart."""
    name = f"ringkv-back-{helm}"
    run(helm, "install", name, str(machines.api.state / "previous"), "--set", "replicaCount=0,tls.enabled=true")
    certificates = machines.api.secret(f"{name}-tls")
    run(helm, "upgrade", name, CHART)
    machines.api.call("PATCH", f"{CORE}/secrets/{name}", {"stringData": {"password": "changed"}})
    run(helm, "upgrade", name, CHART, "--reuse-values", "--set", "image.tag=next")
    for revision in ["2", "1"]:
        run(helm, "rollback", name, revision)
        assert machines.api.secret(name)["password"] == "changed"
        assert machines.api.secret(f"{name}-tls") == certificates
    run(helm, "uninstall", name)


def check_aliases(machines: Machines) -> None:
    """A cluster whose name lacks its alias keeps that name, and so its volumes, when the application adds a second alias."""
    parent = machines.api.state / "shop"
    first: tuple[Path, list[str], Json] = (machines.api.state / "previous", ["cache"], {"cache.nameOverride": "ringkv"})
    present: tuple[Path, list[str], Json] = (Path(CHART), ["cache", "queue"], {})
    for chart, aliases, names in [first, present, present]:
        shutil.rmtree(parent, ignore_errors=True)
        shutil.copytree(chart, parent / "charts/ringkv")
        uses = [{"name": "ringkv", "version": "*", "alias": alias} for alias in aliases]
        (parent / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": uses}))
        run("helm", "upgrade", "--install", "shop", str(parent), *flags(names | {f"{alias}.replicaCount": 0 for alias in aliases}))
    labels = {found["metadata"]["name"]: found["spec"]["template"]["metadata"]["labels"] for found in machines.api.items(SETS)}
    assert set(labels) == {"shop-ringkv", "shop-queue"}
    for service in machines.api.items(f"{CORE}/services"):
        [selected] = [name for name, own in labels.items() if service["spec"]["selector"].items() <= own.items()]
        assert service["metadata"]["name"].startswith(selected)
    run("helm", "uninstall", "shop")


def expect_refusal(name: str, wrong: Json, reason: str) -> None:
    done = subprocess.run(["helm", "upgrade", "--install", name, CHART, *flags(wrong)], capture_output=True, text=True, check=False)
    assert done.returncode != 0 and reason in done.stderr, f"{wrong}: {done.stderr}"
