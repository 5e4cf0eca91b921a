"""One release of the chart, as its operator and its clients see it."""

import json
import random
import socket
import ssl
import subprocess
from pathlib import Path

from .basics import Json, run, wait_until
from .control_plane import NAMESPACE
from .job_pod import JobPod
from .machines import Address, Machines
from .pod import Pod

CHART = str(Path(__file__).parents[2] / "deploy/helm/ringkv")
Reply = str | None | list["Reply"]


class Client:
    """A connection on which every error reply fails the trial."""

    def __init__(self, connection: socket.socket) -> None:
        self.address: Address = connection.getpeername()
        self._connection = connection
        self._input = connection.makefile("rb")

    def call(self, *words: str) -> Reply:
        self._connection.sendall((f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode())
        return self._reply()

    def _reply(self) -> Reply:
        line = self._input.readline().decode().rstrip()
        if not line:
            raise ConnectionResetError
        assert line[0] != "-", f"{self.address} has replied {line}"
        if line in ("$-1", "*-1"):
            return None
        if line[0] == "*":
            return [self._reply() for _ in range(int(line[1:]))]
        return self._input.read(int(line[1:]) + 2)[:-2].decode() if line[0] == "$" else line[1:]


class Release:
    def __init__(self, machines: Machines, name: str, values: Json, chart: str = CHART) -> None:
        self.machines = machines
        self.api = machines.api
        self.name = name
        self.values = {"replicaCount": 3, "minReadySeconds": 3, **values}
        self.apply({}, chart)
        # Clients keep these, so they notice if an upgrade generates others.
        self.password = self.api.secret(values.get("auth.existingSecret", name))["password"]
        self._tls = self._read_certificates() if values.get("tls.enabled") else None

    def apply(self, values: Json, chart: str = CHART) -> None:
        """Installs or upgrades it, with these values beside the former ones."""
        self.values.update(values)
        run("helm", "upgrade", "--install", self.name, chart, *flags(self.values))

    def uninstall(self) -> None:
        run("helm", "uninstall", self.name)
        wait_until("all pods are gone", lambda: not self.machines.pods)

    def run_backup(self) -> JobPod:
        """Does what `kubectl create job --from` does with the CronJob, and waits for the end of the first attempt."""
        jobs = f"/apis/batch/v1/namespaces/{NAMESPACE}"
        spec = self.api.call("GET", f"{jobs}/cronjobs/{self.name}-backup")["spec"]["jobTemplate"]["spec"]
        job = self.api.call("POST", f"{jobs}/jobs", {"metadata": {"generateName": "backup-"}, "spec": {**spec, "backoffLimit": 0}})
        return self.wait_for_job(job["metadata"]["name"])

    def wait_for_job(self, prefix: str) -> JobPod:
        """The first pod with such a name that has ended."""

        def ended() -> list[JobPod]:
            return [pod for pod in list(self.machines.job_pods.values()) if pod.name.startswith(prefix) and pod.exit_code is not None]

        wait_until(f"the job {prefix} has ended", ended)
        return ended()[0]

    def pod(self, number: int) -> Pod:
        return self.machines.pods[f"{self.name}-{number}"]

    def status(self) -> Json:
        """What `kubectl exec` shows for `ringkv status`."""
        command = self.pod(0).sandbox.command(["ringkv", "status", "--json", "--timeout", "5000"])
        return dict(json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout))

    def settle(self) -> None:
        """Waits until all pods are up to date and ready, and are the only members."""
        count = self.values["replicaCount"]

        def is_rolled_out() -> bool:
            found = self.api.call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{self.name}")
            counts = {found["status"].get(field, 0) for field in ["replicas", "updatedReplicas", "availableReplicas"]}
            return counts == {count} and found["status"]["observedGeneration"] == found["metadata"]["generation"]

        def is_stable() -> bool:
            status = self.status()
            return "change" not in status and [node["state"] for node in status.get("nodes", [])] == count * ["alive"]

        wait_until(f"{count} pods are ready and are the members", lambda: is_rolled_out() and (count == 0 or is_stable()))

    def endpoints(self) -> list[Address]:
        return self.machines.endpoints.get((self.name, "redis"), [])

    def open(self, address: Address, host: str) -> socket.socket:
        connection = socket.create_connection(address, timeout=60)
        return self._tls.wrap_socket(connection, server_hostname=host) if self._tls else connection

    def connect(self, address: Address | None = None, host: str | None = None) -> Client:
        """A client that has logged in, by default at any node behind the Service."""
        client = Client(self.open(address or random.choice(self.endpoints()), host or self.name))
        client.call("AUTH", self.password)
        return client

    def _read_certificates(self) -> ssl.SSLContext:
        files = self.api.secret(f"{self.name}-tls")
        identity = self.api.state / "client.pem"
        identity.write_text(files["tls.crt"] + files["tls.key"])
        context = ssl.create_default_context(cadata=files["ca.crt"])
        context.load_cert_chain(identity)
        return context


def flags(values: Json) -> list[str]:
    return [f"--set-json={key}={json.dumps(value)}" for key, value in values.items()]
