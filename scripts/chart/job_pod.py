"""The life of the pod of a job, as a kubelet leads it: its containers run once, one after the other.

That of a Deployment runs until it is deleted, and is restarted if it ends before.
"""

import os
import signal
import subprocess
import threading
from pathlib import Path

from .basics import WAIT_SECONDS_MAX, Json
from .control_plane import CORE, ControlPlane
from .sandbox import Sandbox


class JobPod:
    def __init__(self, api: ControlPlane, pod: Json, binary: Path) -> None:
        self.name: str = pod["metadata"]["name"]
        self.exit_code: int | None = None
        self.log = api.state / f"{self.name}.log"
        self.deleted = threading.Event()
        self._keeps_running = pod["spec"]["restartPolicy"] == "Always"
        self._api = api
        self._containers = [*pod["spec"].get("initContainers", []), *pod["spec"]["containers"]]
        self._sandbox = Sandbox(api, pod, binary)

    def run(self) -> None:
        exit_code = 0
        with self.log.open("a") as log:
            for container in self._containers:
                command = self._sandbox.command(container["command"], container)
                if self._keeps_running and container is self._containers[-1]:
                    self._keep_running(command)
                    return
                exit_code = exit_code or subprocess.run(command, stdout=log, stderr=log, timeout=WAIT_SECONDS_MAX, check=False).returncode
        self._sandbox.disconnect()
        self._api.call("PATCH", f"{CORE}/pods/{self.name}/status", {"status": {"phase": "Failed" if exit_code else "Succeeded"}})
        self.exit_code = exit_code

    def _keep_running(self, command: list[str]) -> None:
        while not self.deleted.wait(1):
            with self.log.open("a") as log, subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True) as process:
                while process.poll() is None:
                    if self.deleted.wait(0.2):
                        os.killpg(process.pid, signal.SIGKILL)
                        break
        self._sandbox.disconnect()
        self._api.call("DELETE", f"{CORE}/pods/{self.name}?gracePeriodSeconds=0")
