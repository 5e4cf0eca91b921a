"""Makes the nodes of a cluster of scripts/start_cluster.sh fail and return."""

import os
import select
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from measure.basics import END_SECONDS_MAX, child, info
from measure.servers import SCRIPTS, wait_for


class Fault(Enum):
    """A way to fail, and the signal that causes it."""

    KILL = signal.SIGKILL
    HANG = signal.SIGSTOP
    STOP = signal.SIGTERM


@dataclass(frozen=True)
class Node:
    """A node of the cluster that has this state directory."""

    state: Path
    name: str
    port: int

    def pid(self) -> int:
        """Its present process."""
        return next(int(pid) for name, pid, _, _ in rows_of(self.state) if name == self.name)

    def restart(self) -> None:
        """Starts it again, and waits until it has caught up."""
        with child([SCRIPTS / "start_cluster.sh", "--restart", self.name, "--dir", self.state], stdout=subprocess.DEVNULL) as starter:
            if starter.wait() != 0:
                raise SystemExit(f"{self.name} did not come back, see above")


def rows_of(state: Path) -> list[list[str]]:
    """The id, process id, host and port of each node."""
    return [line.split("\t") for line in (state / "nodes").read_text().splitlines()]


def nodes_of(state: Path) -> list[Node]:
    """All nodes, in the order of the configuration."""
    return [Node(state, name, int(port)) for name, _, _, port in rows_of(state)]


@contextmanager
def failed(node: Node, fault: Fault) -> Iterator[None]:
    """The node has this fault during the block. After an exception it does not hang any more, but is not restarted."""
    process = os.pidfd_open(node.pid())
    try:
        signal.pidfd_send_signal(process, fault.value)
        yield
        if fault is not Fault.HANG:
            exited, _, _ = select.select([process], [], [], END_SECONDS_MAX)
            if not exited:
                raise SystemExit(f"{node.name} has not exited")
            node.restart()
    finally:
        if fault is Fault.HANG:
            signal.pidfd_send_signal(process, signal.SIGCONT)
        os.close(process)


def wait_until_whole(nodes: list[Node]) -> None:
    """Waits until each node counts on all others, so that the next fault leaves a quorum."""
    def is_whole(node: Node) -> bool:
        ring = info(node.port, "ring")
        peers_in_sync = sum(",state=up," in line for line in ring.values())
        return peers_in_sync == len(nodes) - 1 and ring.get("slots_syncing") == "0"

    wait_for(lambda: all(map(is_whole, nodes)), "the nodes do not come together again")
