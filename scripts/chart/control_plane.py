"""The real servers of Kubernetes on a private network, and a client of their API."""

import base64
import json
import os
import secrets
import ssl
import subprocess
import urllib.request
from pathlib import Path

from .basics import Json, run, wait_until

BRIDGE = "pods"
SUBNET = "10.200.0"
HOST = f"{SUBNET}.1"
PORT = 6443
NAMESPACE = "trial"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
ZONES = "abc"
CONTROLLERS = (
    "statefulset,cronjob,deployment,replicaset,job,garbagecollector,endpointslice,disruption,persistentvolume-binder,pvc-protection,root-ca-cert-publisher"
)


class ControlPlane:
    """Its processes end with the namespaces that scripts/helm.sh has made."""

    def __init__(self, state: Path) -> None:
        self.state = state
        self._token = secrets.token_hex(16)
        self._certificate = state / "api.crt"
        self._create_network()
        self._write_credentials()
        self._tls = ssl.create_default_context(cafile=self._certificate)
        self._start_servers()
        # The API server refuses every pod that does not meet the strictest Pod Security Standard.
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        for number, zone in enumerate(2 * ZONES):
            self._add_machine(f"machine-{number}", zone)

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://{HOST}:{PORT}{path}", data, headers, method=method)
        with urllib.request.urlopen(request, timeout=60, context=self._tls) as response:
            return dict(json.load(response))

    def items(self, path: str) -> list[Json]:
        return list(self.call("GET", path)["items"])

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.call("GET", f"{CORE}/secrets/{name}")["data"].items()}

    def _create_network(self) -> None:
        assert not run("ip", "route"), "this needs an empty network namespace; run scripts/helm.sh"
        run("mount", "-t", "tmpfs", "run", "/run")
        for line in ["link set lo up", f"link add {BRIDGE} address 02:00:00:00:00:01 up type bridge", f"addr add {HOST}/24 dev {BRIDGE}"]:
            run("ip", *line.split())

    def _write_credentials(self) -> None:
        request = f"req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}"
        run("openssl", *request.split(), "-keyout", str(self.state / "api.key"), "-out", str(self._certificate))
        (self.state / "tokens").write_text(f"{self._token},admin,admin,system:masters\n")
        cluster = {"server": f"https://{HOST}:{PORT}", "certificate-authority": str(self._certificate)}
        config = {
            "clusters": [{"name": "trial", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self._token}}],
            "contexts": [{"name": "trial", "context": {"cluster": "trial", "user": "admin", "namespace": NAMESPACE}}],
            "current-context": "trial",
        }
        (self.state / "kubeconfig").write_text(json.dumps(config))
        os.environ["KUBECONFIG"] = str(self.state / "kubeconfig")
        os.environ["KUBECACHEDIR"] = str(self.state / "cache")

    def _start_servers(self) -> None:
        self.start("etcd", "--data-dir=etcd")
        self.start(
            "kube-apiserver",
            f"--etcd-servers=http://127.0.0.1:2379 --bind-address={HOST} --advertise-address={HOST} --secure-port={PORT} "
            "--tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens --authorization-mode=RBAC "
            "--service-account-key-file=api.key --service-account-signing-key-file=api.key --service-account-issuer=trial "
            "--service-cluster-ip-range=10.201.0.0/24 --disable-admission-plugins=TaintNodesByCondition",
        )
        wait_until("the API server answers", self._is_up)
        common = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
        self.start("kube-controller-manager", f"{common} --controllers={CONTROLLERS} --root-ca-file=api.crt --pvclaimbinder-sync-period=1s")
        self.start("kube-scheduler", common)

    def start(self, program: str, arguments: str) -> None:
        with (self.state / f"{program}.log").open("w") as log:
            subprocess.Popen([program, *arguments.split()], cwd=self.state, stdout=log, stderr=log)

    def _is_up(self) -> bool:
        try:
            return bool(self.items("/api/v1/services"))
        except OSError:
            return False

    def _add_machine(self, name: str, zone: str) -> None:
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
        status = {"capacity": {"cpu": "8", "memory": "32Gi", "pods": "100"}}
        self.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
