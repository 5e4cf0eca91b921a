"""Stands in for the kubelets, the DNS and the provisioner of volumes, by following what the real controllers decide."""

import time
from pathlib import Path

from .basics import in_background
from .control_plane import CORE, NAMESPACE, ControlPlane
from .job_pod import JobPod
from .pod import Pod

Address = tuple[str, int]

# The release that scripts/lib.sh calls PREVIOUS_COMMIT.
PREVIOUS_VERSION = "0.6.0"


class Machines:
    def __init__(self, api: ControlPlane, binary: Path, previous_binary: Path) -> None:
        self.api = api
        self.binary = binary
        self.previous_binary = previous_binary
        self.pods: dict[str, Pod] = {}
        # Those of jobs, also after they are gone.
        self.job_pods: dict[str, JobPod] = {}
        # For so long, the pods with the number 0 still get the former answers of the DNS.
        self.stale_seconds = 0
        self._answers: list[tuple[float, dict[str, str]]] = []
        # The addresses to which each port of each Service leads.
        self.endpoints: dict[tuple[str, str], list[Address]] = {}
        self.hosts: dict[str, str] = {}
        self._volumes: set[str] = set()
        self._dns = api.state / "dns"
        self._dns.mkdir()
        (self._dns / "nsswitch.conf").write_text("hosts: files\n")
        in_background(self._run)

    def _run(self) -> None:
        while True:
            self._provide_volumes()
            self._follow_services()
            self._follow_pods()
            time.sleep(0.5)

    def _provide_volumes(self) -> None:
        for claim in self.api.items(f"{CORE}/persistentvolumeclaims"):
            name = f"volume-{claim['metadata']['uid']}"
            if name not in self._volumes:
                self._volumes.add(name)
                spec = {
                    "accessModes": claim["spec"]["accessModes"],
                    "capacity": claim["spec"]["resources"]["requests"],
                    "claimRef": {key: claim["metadata"][key] for key in ["namespace", "name", "uid"]},
                    "hostPath": {"path": str(self.api.state / name)},
                }
                self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})

    def _follow_services(self) -> None:
        endpoints: dict[tuple[str, str], list[Address]] = {}
        hosts = {}
        for part in self.api.items(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"):
            service = part["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in part["endpoints"] or []:
                if not endpoint["conditions"]["ready"]:
                    continue
                [ip] = endpoint["addresses"]
                for port in part["ports"]:
                    endpoints.setdefault((service, port["name"]), []).append((ip, port["port"]))
                # Without a proxy, the name of a Service stands for one of its pods.
                hosts[f"{service}.{NAMESPACE}.svc.cluster.local"] = ip
                if "hostname" in endpoint:
                    hosts[f"{endpoint['hostname']}.{service}.{NAMESPACE}.svc.cluster.local"] = ip
        self.endpoints = endpoints
        self.hosts = hosts
        now = time.monotonic()
        self._answers = [(at, answer) for at, answer in self._answers if at > now - self.stale_seconds] + [(now, hosts)]
        for file, answer in [("hosts", hosts), ("stale-hosts", self._answers[0][1])]:
            (self._dns / "next").write_text("".join(f"{ip} {name}\n" for name, ip in answer.items()))
            (self._dns / "next").replace(self._dns / file)

    def _follow_pods(self) -> None:
        pods = {}
        for described in self.api.items(f"{CORE}/pods?fieldSelector=spec.nodeName!="):
            metadata = described["metadata"]
            image = described["spec"]["containers"][0]["image"]
            binary = self.previous_binary if image.endswith(f":{PREVIOUS_VERSION}") else self.binary
            if described["spec"]["containers"][0]["name"] in ("backup", "restore"):
                if metadata["name"] not in self.job_pods:
                    self.job_pods[metadata["name"]] = job_pod = JobPod(self.api, described, binary)
                    in_background(job_pod.run)
                if "deletionTimestamp" in metadata:
                    self.job_pods[metadata["name"]].deleted.set()
                continue
            pod = self.pods.get(metadata["name"])
            if pod is None or pod.uid != metadata["uid"]:
                pod = Pod(self.api, described, binary)
                in_background(pod.run)
            if "deletionTimestamp" in metadata:
                pod.deleted.set()
            pods[pod.name] = pod
        self.pods = pods
