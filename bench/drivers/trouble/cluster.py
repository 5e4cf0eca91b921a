"""A cluster whose nodes can be paused, restarted, emptied and replaced."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from measure.basics import HOST, TICKS_PER_SECOND, ErrorReply, ask, info, replicas, ticks
from measure.servers import free_base_port, kill_all

from trouble.plan import PATIENCE_SECONDS, Failure, Plan, until

COPIES = 3
SHOWN_LOG_LINES = 15
# With R = 1 a read shows what one replica has, and with "everysec" the figures do not depend on the disk.
SETTINGS = '[cluster]\nread_quorum = 1\n[server]\nappendfsync = "everysec"\n'


class Cluster:
    """Nodes with directories, numbered from 0. There is a port for one more, and the ports of the proxy follow."""

    def __init__(self, plan: Plan, round_trip_ms: int, flags: tuple[str, ...]) -> None:
        self.plan = plan
        self.round_trip_ms = round_trip_ms
        self.flags = flags
        self.directory = Path(tempfile.mkdtemp(dir=plan.directory))
        self.places = plan.nodes + 1
        self.base_port = free_base_port(2 * self.places)
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.processes: list[subprocess.Popen[bytes]] = []

    def port(self, node: int) -> int:
        """Where clients reach a node."""
        return self.base_port + node

    def ports(self) -> list[int]:
        """Those of all running nodes."""
        return [self.port(node) for node in sorted(self.nodes)]

    def peer_port(self, node: int) -> int:
        """Where other nodes reach it."""
        return self.port(node) + (self.places if self.round_trip_ms else 0)

    def start_all(self) -> None:
        """Starts the proxy, if there is a delay, and the nodes."""
        if self.round_trip_ms:
            routes = [f"{self.peer_port(node)}:{self.port(node)}" for node in range(self.places)]
            self.launch("proxy", str(self.plan.proxy), str(self.round_trip_ms * 1000 // 2), *routes)
        tables = [
            f'[[nodes]]\nid = "node-{node}"\naddr = "{HOST}:{self.port(node)}"\nannounce = "{HOST}:{self.peer_port(node)}"\n'
            for node in range(self.plan.nodes)
        ]
        (self.directory / "cluster.toml").write_text(SETTINGS + "".join(tables))
        for node in range(self.plan.nodes):
            self.start(node)
        until(self.is_ready, "the cluster is not ready")

    def launch(self, name: str, *command: str) -> subprocess.Popen[bytes]:
        """Starts a process that ends with the cluster."""
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.directory))
        return self.processes[-1]

    def start(self, node: int, arguments: tuple[str, ...] = ("--config", "cluster.toml")) -> None:
        """Starts a node, and does not wait for it."""
        name = f"node-{node}"
        self.nodes[node] = self.launch(name, os.environ["RINGKV_BIN"], *arguments, "--node", name, "--dir", name, *self.flags)

    def stop(self, node: int, how: signal.Signals = signal.SIGTERM) -> None:
        """Ends a node's process."""
        process = self.nodes.pop(node)
        process.send_signal(how)
        until(lambda: process.poll() is not None, "a node has not stopped")

    @contextmanager
    def paused(self, node: int) -> Iterator[None]:
        """The node gets no processor time while the block runs."""
        process = self.nodes.pop(node)
        process.send_signal(signal.SIGSTOP)
        yield
        process.send_signal(signal.SIGCONT)
        self.nodes[node] = process

    def restart_empty(self, node: int) -> None:
        """Kills a node, and starts it without its data."""
        self.stop(node, signal.SIGKILL)
        shutil.rmtree(self.directory / f"node-{node}")
        self.start(node)

    def replace(self, node: int) -> int:
        """Kills a node, and starts the one that takes its place. Returns the new number."""
        self.stop(node, signal.SIGKILL)
        new = self.plan.nodes
        addresses = ("--bind", HOST, "--port", str(self.port(new)), "--announce", f"{HOST}:{self.peer_port(new)}")
        self.start(new, ("replace", f"node-{node}", "--seed", f"{HOST}:{self.ports()[0]}", *addresses))
        return new

    def number(self, node: int, *words: object) -> int:
        """A node's reply to a command that returns a number."""
        return int(str(ask(self.port(node), *words, seconds=PATIENCE_SECONDS)))

    def replicas(self, key: str) -> list[int]:
        """The nodes that keep a key."""
        return [int(name.removeprefix("node-")) for name in replicas(self.ports()[0], [key])[0]]

    def is_ready(self) -> bool:
        """Whether the running nodes are linked with each other and no others, are ready, and change no members."""
        for node, process in self.nodes.items():
            if process.poll() is not None:
                last_lines = (self.directory / f"node-{node}.log").read_text().splitlines()[-3:]
                raise Failure(f"node-{node} has exited with {process.returncode}: {' '.join(last_lines)}")
        try:
            return all(
                ask(port, "READY") == "READY"
                and str(ask(port, "CLUSTER", "PROGRESS")).startswith("stable")
                and info(port, "ring").get("peers_up") == str(len(self.nodes) - 1)
                for port in self.ports()
            )
        except (OSError, ErrorReply):
            return False

    def until_it_holds(self, keys: int) -> float:
        """Waits until the nodes are ready and have all copies of exactly so many keys. Returns the seconds that this took."""

        def has_all_copies() -> bool:
            held = [info(port, "ring").get("keys_held", "") for port in self.ports()]
            return all(held) and sum(map(int, held)) == COPIES * keys

        return until(lambda: self.is_ready() and has_all_copies(), f"the nodes are not ready with {COPIES} copies of {keys:,} keys")

    def print_logs(self) -> None:
        """Shows the end of each node's log on standard error."""
        for log in sorted(self.directory.glob("node-*.log")):
            for line in log.read_text().splitlines()[-SHOWN_LOG_LINES:]:
                print(f"{log.stem}: {line}", file=sys.stderr)

    def lost_links(self) -> int:
        """How often a node has taken a peer for dead because it was late."""
        return sum(log.read_text().count("the peer did not answer in time") for log in self.directory.glob("node-*.log"))

    def cpu_seconds(self) -> float:
        """The processor time of the running nodes so far."""
        return sum(ticks(process.pid) for process in self.nodes.values()) / TICKS_PER_SECOND

    def reset_peaks(self) -> None:
        """Lowers the peak of each node's resident memory to its present size."""
        for process in self.nodes.values():
            Path(f"/proc/{process.pid}/clear_refs").write_text("5")

    def peaks(self) -> list[int]:
        """The most resident memory that each running node has had, in bytes."""
        statuses = [Path(f"/proc/{process.pid}/status").read_text() for process in self.nodes.values()]
        return [int(status.partition("VmHWM:")[2].split()[0]) << 10 for status in statuses]

    def peak_bytes(self) -> int:
        """The largest of these."""
        return max(self.peaks())


@contextmanager
def running(plan: Plan, *flags: str, round_trip_ms: int = 0) -> Iterator[Cluster]:
    """A new cluster that is ready. Its nodes have these flags, and otherwise the default settings."""
    cluster = Cluster(plan, round_trip_ms, flags)
    try:
        cluster.start_all()
        yield cluster
    except Failure:
        cluster.print_logs()
        raise
    finally:
        kill_all(cluster.processes)
        shutil.rmtree(cluster.directory)
