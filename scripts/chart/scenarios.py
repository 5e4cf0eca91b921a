"""What operators do with the chart."""

import base64
import http.client

from .basics import run, wait_until
from .control_plane import CORE, NAMESPACE, ZONES, ControlPlane
from .load import Load
from .machines import PREVIOUS_VERSION, Machines
from .release import CHART, Client, Release


def plain(machines: Machines) -> None:
    release = Release(machines, "ringkv", {})
    release.settle()
    load = Load(release)
    expect_setting(release, "maxmemory", str((1 << 30) // 100 * 70))
    budget = release.api.call("GET", f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets/ringkv")
    assert budget["status"]["disruptionsAllowed"] == 1
    run(*release.pod(0).sandbox.command(["ringkv", "set", "timeout=900"]))

    founders = dict(machines.pods)
    with load.during("3 to 5 nodes"):
        release.apply({"replicaCount": 5})
    expect_setting(release, "timeout", "900")
    expect_setting(release, "read-quorum", "2")
    run(*release.pod(4).sandbox.command(["ringkv", "status", "--ready"]))
    with load.during("5 to 3 nodes"):
        release.apply({"replicaCount": 3})
    assert machines.pods == founders and all(pod.starts == 1 for pod in founders.values()), "scaling has restarted a node"
    with load.during("a lost volume"):
        lose_volume(release, 0)

    crash(release, 1)
    with load.during("an upgrade that begins while a pod is down"):
        release.apply({"image.tag": "next", "settings.maxmemory_policy": "volatile-lru"})
        # Only some versions of Kubernetes go on by themselves.
        release.api.call("DELETE", f"{CORE}/pods/ringkv-2")
        wait_until("the hook holds the node", lambda: "waits for ringkv-1" in (release.api.state / "ringkv-2.log").read_text())
        release.pod(1).is_broken = False
    expect_setting(release, "maxmemory-policy", "volatile-lru")
    expect_setting(release, "timeout", "900")

    with load.during("3 to 5 nodes with the old volumes"):
        release.apply({"replicaCount": 5})
    crash(release, 4)
    with load.during("5 to 3 nodes while a pod is down"):
        release.apply({"replicaCount": 3})

    crash(release, 2)
    release.uninstall()
    release.apply({})
    release.settle()
    load.verify()
    expect_sentinel(release)
    release.uninstall()
    print("uninstall while a pod is down, and a new install with all data")


def secure(machines: Machines) -> None:
    define_service_monitors(machines.api)
    machines.api.call("POST", f"{CORE}/secrets", {"metadata": {"name": "own"}, "stringData": {"password": "sesame", "secret": "nodes"}})
    switches = ["tls.enabled", "tls.authClients", "zones.enabled", "sentinel.auth", "serviceMonitor.enabled"]
    release = Release(machines, "ringkv-secure", {"replicaCount": 4, "auth.existingSecret": "own", **dict.fromkeys(switches, True)})
    release.settle()
    load = Load(release)
    expect_zones(release)
    expect_metrics(release)
    with load.during("4 to 5 nodes"):
        release.apply({"replicaCount": 5})
    with load.during("a lost volume of a node that has joined"):
        lose_volume(release, 3)
    expect_zones(release)
    for count in [0, 5]:
        release.apply({"replicaCount": count})
        release.settle()
    with load.during("after a stop of all, 5 to 3 nodes together with an upgrade"):
        release.apply({"replicaCount": 3, "image.tag": "next"})
    release.apply({"backup.enabled": True, "backup.schedule": "* * * * *"})
    job = release.wait_for_job("ringkv-secure-backup-")
    assert job.exit_code == 0 and "last_backup_age_seconds" in release.status(), job.log.read_text()
    expect_sentinel(release)
    release.uninstall()


def upgrade(machines: Machines) -> None:
    release = Release(machines, "ringkv-old", {"replicaCount": 4}, str(machines.api.state / "previous"))
    release.settle()
    load = Load(release)

    def runs_previous() -> list[bool]:
        return [f"ringkv_version:{PREVIOUS_VERSION}" in str(release.connect(address).call("INFO")) for address in release.endpoints()]

    assert all(runs_previous())
    with load.during(f"an upgrade from the chart of {PREVIOUS_VERSION}"):
        # These values lack all that is new in the chart.
        run("helm", "upgrade", release.name, CHART, "--reuse-values")
    assert not any(runs_previous())
    with load.during("4 to 3 nodes"):
        release.apply({"replicaCount": 3})
    machines.stale_seconds = 30
    with load.during("a rollout while the DNS of one pod is stale"):
        release.apply({"image.tag": "next"})
    machines.stale_seconds = 0
    release.uninstall()


def crash(release: Release, number: int) -> None:
    release.pod(number).crash()
    wait_until("the Service has dropped the pod", lambda: len(release.endpoints()) < release.values["replicaCount"])


def lose_volume(release: Release, number: int) -> None:
    old = release.pod(number)
    release.api.call("DELETE", f"{CORE}/persistentvolumeclaims/data-{old.name}")
    release.api.call("DELETE", f"{CORE}/pods/{old.name}")
    wait_until("a new pod is ready", lambda: (new := release.machines.pods.get(old.name, old)) is not old and new.is_ready)


def expect_setting(release: Release, name: str, value: str) -> None:
    found = [release.connect(address).call("CONFIG", "GET", name) for address in release.endpoints()]
    assert found == release.values["replicaCount"] * [[name, value]], found


def expect_sentinel(release: Release) -> None:
    """Call it after the load: from now on, a node that stops being the master closes the connections of its clients."""
    service = f"{release.name}-sentinel"
    address = release.machines.endpoints[service, "sentinel"][0]
    sentinel = release.connect(address, service) if release.values.get("sentinel.auth") else Client(release.open(address, service))
    master = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    assert isinstance(master, list)
    host, port = map(str, master)
    assert release.connect((release.machines.hosts[host], int(port)), host).call("READY") == "READY"


def expect_zones(release: Release) -> None:
    zones = {}
    for pod in release.api.items(f"{CORE}/pods"):
        machine = release.api.call("GET", f"/api/v1/nodes/{pod['spec']['nodeName']}")
        zones[pod["metadata"]["name"]] = machine["metadata"]["labels"]["topology.kubernetes.io/zone"]
    assert set(zones.values()) == set(ZONES)
    wait_until("the members have the zones of the pods", lambda: {node["id"]: node.get("zone") for node in release.status()["nodes"]} == zones)


def define_service_monitors(api: ControlPlane) -> None:
    """Lets the API server store them, without the schema of the Prometheus Operator."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definition = {"metadata": {"name": "servicemonitors.monitoring.coreos.com"}, "spec": spec}
    api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    wait_until("the API has the group", lambda: any(group["name"] == spec["group"] for group in api.call("GET", "/apis")["groups"]))


def expect_metrics(release: Release) -> None:
    """Scrapes the nodes as the ServiceMonitor says."""
    [monitor] = release.api.items(f"/apis/monitoring.coreos.com/v1/namespaces/{NAMESPACE}/servicemonitors")
    [endpoint] = monitor["spec"]["endpoints"]
    selector = ",".join(f"{label}={value}" for label, value in monitor["spec"]["selector"]["matchLabels"].items())
    [service] = release.api.items(f"{CORE}/services?labelSelector={selector}")
    sources = [endpoint["basicAuth"][part] for part in ["username", "password"]]
    login = ":".join(release.api.secret(source["name"])[source["key"]] for source in sources)
    for address in release.machines.endpoints[service["metadata"]["name"], endpoint["port"]]:
        connection = http.client.HTTPConnection(*address)
        connection.sock = release.open(address, endpoint["tlsConfig"]["serverName"])
        connection.request("GET", endpoint["path"], headers={"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"})
        assert b"\nredis_connected_clients " in connection.getresponse().read()
