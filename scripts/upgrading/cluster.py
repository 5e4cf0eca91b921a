"""The processes of a cluster whose nodes are replaced by those of another release."""

import argparse
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

# Longest wait for a node to exit, and for the cluster to be ready after a restart.
READY_SECONDS_MAX = 60


class Cluster:
    """The cluster that scripts/start_cluster.sh started, by its state directory."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self.dir = Path(arguments.dir)
        self.restart_script: str = arguments.restart
        self.earlier: str = arguments.earlier
        self.later: str = arguments.later

    def nodes(self) -> list[tuple[str, int, int]]:
        """Name, process id and port of each node."""
        lines = [line.split("\t") for line in (self.dir / "nodes").read_text().splitlines()]
        return [(name, int(pid), int(port)) for name, pid, _, port in lines]

    def config(self) -> str:
        """The path of the cluster's configuration."""
        return (self.dir / "config").read_text().strip()

    def replace(self, node: int, binary: str) -> None:
        """Stops a node with SIGTERM, starts it with another binary, and waits until the next node may be replaced."""
        name, pid, _ = self.nodes()[node]
        stop([pid])
        self.start(binary, "--restart", name)
        self.require_binary(node, binary)
        self.wait_until_ready()

    def replace_at_once(self, binary: str, *options: str) -> None:
        """Stops all nodes and then starts them with another binary, so that their data can only come from their directories."""
        stop([pid for _, pid, _ in self.nodes()])
        self.start(binary, "--config", self.config(), *options)
        for node in range(len(self.nodes())):
            self.require_binary(node, binary)

    def start(self, binary: str, *options: str) -> None:
        """Runs scripts/start_cluster.sh."""
        run([self.restart_script, *options, "--dir", str(self.dir)], {**os.environ, "RINGKV_BIN": binary})

    def require_binary(self, node: int, binary: str) -> None:
        """Ends the program unless the node runs this binary."""
        name, pid, _ = self.nodes()[node]
        started = os.readlink(f"/proc/{pid}/exe")
        if started != os.path.realpath(binary):
            raise SystemExit(f"{name} was started with {started}, not with {binary}")

    def wait_until_ready(self) -> None:
        """Waits until every node has caught up and is owed no write."""
        self.run_tool(self.later, "status", "--wait", "ready", str(READY_SECONDS_MAX))

    def run_tool(self, binary: str, *words: str) -> None:
        """Runs a subcommand of a release against the cluster."""
        run([binary, *words, "--config", self.config()], dict(os.environ))


def stop(pids: list[int]) -> None:
    """Sends SIGTERM to nodes and waits until they have ended."""
    for pid in pids:
        os.kill(pid, signal.SIGTERM)
    wait_until("the nodes have ended", lambda: not any(map(has_process, pids)))


def has_process(pid: int) -> bool:
    """Whether the process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1][0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False


def wait_until(what: str, is_true: Callable[[], bool]) -> None:
    """Waits until a condition is true. Ends the program after READY_SECONDS_MAX."""
    deadline = time.monotonic() + READY_SECONDS_MAX
    while not is_true():
        if time.monotonic() > deadline:
            raise SystemExit(f"not within {READY_SECONDS_MAX} s: {what}")
        time.sleep(0.02)


def run(command: list[str], environment: dict[str, str]) -> None:
    """Runs a command. Ends the program if it fails."""
    done = subprocess.run(
        command, check=False, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=100
    )
    if done.returncode:
        raise SystemExit(f"{' '.join(command)} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
