"""The life of the pod of a job, as a kubelet leads it: its containers run once, one after the other."""

import subprocess
from pathlib import Path

from .basics import WAIT_SECONDS_MAX, Json
from .control_plane import CORE, ControlPlane
from .sandbox import Sandbox


class JobPod:
    def __init__(self, api: ControlPlane, pod: Json, binary: Path) -> None:
        self.name: str = pod["metadata"]["name"]
        self.exit_code: int | None = None
        self.log = api.state / f"{self.name}.log"
        self._api = api
        self._containers = [*pod["spec"].get("initContainers", []), *pod["spec"]["containers"]]
        self._sandbox = Sandbox(api, pod, binary)

    def run(self) -> None:
        exit_code = 0
        with self.log.open("a") as log:
            for container in self._containers:
                command = self._sandbox.command(container["command"], container)
                exit_code = exit_code or subprocess.run(command, stdout=log, stderr=log, timeout=WAIT_SECONDS_MAX, check=False).returncode
        self._sandbox.disconnect()
        self._api.call("PATCH", f"{CORE}/pods/{self.name}/status", {"status": {"phase": "Failed" if exit_code else "Succeeded"}})
        self.exit_code = exit_code
