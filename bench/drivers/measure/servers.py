"""Starts the servers to be measured, pinned to the servers' core unless they are unpinned, and stops them."""

import os
import random
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from measure.basics import HOST, SLOTS, TICKS_PER_SECOND, ask, child, info, resident_bytes, ticks

READY_SECONDS_MAX = 60
STOP_SECONDS_MAX = 10
# Attempts to start a server: another process may take a port between the check and the start.
START_TRIES = 5
SCRIPTS = Path(__file__).resolve().parents[3] / "scripts"


@dataclass(frozen=True)
class Ringkv:
    """A ringkv cluster: the number of nodes and of copies, and the quorums."""

    nodes: int
    copies: int
    write_quorum: int
    read_quorum: int
    # Whether the system may run it on any core, instead of the servers' core.
    is_unpinned: bool = False
    # The most worker threads of each node (`None`: the default). If the cluster is pinned, `Servers.threads` is used instead.
    threads: int | None = 1
    # How many nodes, the last ones, are killed before the measurement.
    dead: int = 0
    # If it is not 0, the nodes reach each other through a proxy that makes a round trip take so many microseconds.
    round_trip_us: int = 0
    # Whether it has a directory and `appendfsync always`, instead of no disk.
    is_synced: bool = False
    # Whether it has a directory and `appendfsync everysec`, instead of no disk.
    has_disk: bool = False
    # Its `client_view`.
    client_view: str = "mixed"

    def text(self) -> str:
        """Its description in the tables."""
        threads = f", {self.threads} worker thread(s) each" if self.is_unpinned and self.threads else ""
        if self.nodes == 1:
            return f"one node{threads}"
        quorums = f" W={self.write_quorum} R={self.read_quorum}" if self.copies > 1 else ""
        dead = f", {self.dead} dead" if self.dead else ""
        return f"{self.nodes} nodes{dead}, N={self.copies}{quorums}{threads}"

    def config(self, base_port: int, directory: Path) -> str:
        """Its configuration file. The ports of the proxy follow those of the nodes."""
        lines = [
            "[cluster]", f"replication_factor = {self.copies}", f"write_quorum = {self.write_quorum}", f"read_quorum = {self.read_quorum}",
        ]
        if self.is_synced:
            lines += ["[server]", f'dir = "{directory}/data"', 'appendfsync = "always"']
        elif self.has_disk:
            lines += ["[server]", 'appendfsync = "everysec"']
        else:
            lines += ["[server]", "in_memory = true"]
        lines.append(f'client_view = "{self.client_view}"')
        for number in range(self.nodes):
            lines += ["[[nodes]]", f'id = "node-{number + 1}"', f'addr = "{HOST}:{base_port + number}"']
            if self.round_trip_us:
                lines.append(f'announce = "{HOST}:{base_port + self.nodes + number}"')
        return "\n".join(lines) + "\n"


@dataclass(frozen=True)
class Redis:
    """redis-server: a server with this many replicas, or a Redis Cluster with this many primaries that each have them."""

    replicas: int = 0
    primaries: int = 0
    # Whether the system may run it on any core, instead of the servers' core.
    is_unpinned: bool = False
    # Whether it is valkey-server instead of redis-server.
    is_valkey: bool = False
    # If it is not 0, the replicas reach the primary through a proxy that makes a round trip take so many microseconds.
    round_trip_us: int = 0
    # Whether two thirds of its clients use that proxy, too.
    has_distant_clients: bool = False
    # Whether it has an append-only file and `appendfsync always`, instead of no disk.
    is_synced: bool = False
    # The file of a module that it loads.
    module: Path | None = None

    @property
    def processes(self) -> int:
        """Its primaries and replicas."""
        return max(self.primaries, 1) * (1 + self.replicas)

    def text(self) -> str:
        """Its description in the tables."""
        name = "valkey-server" if self.is_valkey else "redis-server"
        if self.primaries:
            copies = f"{1 + self.replicas} copies" if self.replicas else "one copy"
            return f"{name} --cluster-enabled, {self.primaries} primaries, {copies}"
        return f"{name}, {self.replicas} replicas" if self.replicas else name


@dataclass(frozen=True)
class Server:
    """A running server or cluster: the ports that clients connect to, and all of its processes, which are measured together."""

    name: str
    ports: tuple[int, ...]
    pids: tuple[int, ...]
    is_ringkv: bool
    # Whether some of its nodes were killed.
    has_dead: bool = False
    # Whether it is not pinned to a core. Then its clients are not pinned, either.
    is_unpinned: bool = False

    def cpu_seconds(self) -> float:
        """User plus system time of all its processes so far."""
        return sum(ticks(pid) for pid in self.pids) / TICKS_PER_SECOND

    def resident_bytes(self) -> int:
        """Resident memory of all its processes."""
        return sum(resident_bytes(pid) for pid in self.pids)


class Servers:
    """The running servers, by kind."""

    def __init__(self, directory: Path, core: int, threads: int | None, valkey: Path | None = None, proxy: Path | None = None) -> None:
        self.directory, self.core, self.threads, self.valkey, self.proxy = directory, core, threads, valkey, proxy
        self.running: dict[Ringkv | Redis, Server] = {}
        # The state directory of each ringkv cluster, and the processes of each redis-server or proxy.
        self.clusters: dict[Ringkv | Redis, Path] = {}
        self.processes: dict[Ringkv | Redis, list[subprocess.Popen[bytes]]] = {}
        self.started = 0
        # Further variables for the nodes of ringkv.
        self.environment: dict[str, str] = {}

    def __enter__(self) -> "Servers":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop_all_except()

    def get(self, kind: Ringkv | Redis) -> Server:
        """The server of this kind. Starts it if it does not run."""
        if kind not in self.running:
            self.started += 1
            self.running[kind] = self.start_ringkv(kind) if isinstance(kind, Ringkv) else self.start_redis(kind)
        return self.running[kind]

    def stop_all_except(self, *kinds: Ringkv | Redis | None) -> None:
        """Stops the servers of all other kinds."""
        for kind in set(self.clusters) - set(kinds):
            stopped = subprocess.run(
                [SCRIPTS / "stop_cluster.sh", "--dir", self.clusters.pop(kind)], stdin=subprocess.DEVNULL, capture_output=True, text=True
            )
            if stopped.returncode != 0:
                print(stopped.stdout + stopped.stderr, file=sys.stderr)
            self.running.pop(kind, None)
        for kind in set(self.processes) - set(kinds):
            kill_all(self.processes.pop(kind))
            self.running.pop(kind, None)

    def can_run(self, kind: object) -> bool:
        """Whether the program for this kind is installed; valkey-server may be missing."""
        return not (isinstance(kind, Redis) and kind.is_valkey and self.valkey is None)

    def pinned(self, kind: Ringkv | Redis) -> list[str]:
        """The prefix of a command that pins a server of this kind to the servers' core."""
        return [] if kind.is_unpinned else ["taskset", "-c", str(self.core)]

    def start_ringkv(self, kind: Ringkv) -> Server:
        """Starts a cluster with start_cluster.sh, from which the nodes inherit the core."""
        directory = self.directory / f"ringkv-{self.started}"
        directory.mkdir()
        self.clusters[kind] = directory
        config = directory / "cluster.toml"
        for _ in range(START_TRIES):
            base = free_base_port(2 * kind.nodes if kind.round_trip_us else kind.nodes)
            config.write_text(kind.config(base, directory))
            if kind.round_trip_us:
                kill_all(self.processes.pop(kind, []))
                self.processes[kind] = [self.launch_proxy(kind.round_trip_us, range(base, base + kind.nodes), directory)]
            variables = [f"{name}={value}" for name, value in self.environment.items()]
            command = [*self.pinned(kind), "env", *variables, SCRIPTS / "start_cluster.sh", "--config", config, "--dir", directory]
            threads = kind.threads if kind.is_unpinned else self.threads
            command += ["--threads", str(threads)] if threads else []
            with open(directory / "start.log", "wb") as log, child(command, stdout=log, stderr=log) as starter:
                status = starter.wait()
            if status == 0:
                lines = [line.split("\t") for line in (directory / "nodes").read_text().splitlines()]
                pids, ports = (tuple(int(line[field]) for line in lines) for field in (1, 3))
                if kind.dead:
                    pids, ports = kill_last(kind.dead, pids, ports)
                return Server(f"ringkv, {kind.text()}", ports, pids, is_ringkv=True, has_dead=kind.dead > 0, is_unpinned=kind.is_unpinned)
            said = (directory / "start.log").read_text()
            if "in use" not in said:
                break
        raise SystemExit(f"start_cluster.sh failed:\n{said}")

    def launch_proxy(self, round_trip_us: int, ports: range, directory: Path) -> subprocess.Popen[bytes]:
        """Starts bench/generators/delay_proxy.rs in front of these ports. Its own ports follow them."""
        directory.mkdir(exist_ok=True)
        routes = [f"{port + len(ports)}:{port}" for port in ports]
        process = subprocess.Popen([self.proxy, str(round_trip_us // 2), *routes], stdin=subprocess.DEVNULL, cwd=directory)
        (directory / "pid").write_text(str(process.pid))
        return process

    def start_redis(self, kind: Redis) -> Server:
        """Starts all processes of a redis-server, and waits until they form a cluster or the replicas are in sync."""
        count = kind.processes
        for _ in range(START_TRIES):
            base = free_base_port(2 * count)
            ports = range(base, base + count)
            self.processes[kind] = processes = []
            for port in ports:
                self.launch_redis(kind, base, port)
            if kind.round_trip_us:
                processes.append(self.launch_proxy(kind.round_trip_us, ports, self.directory / f"proxy-{self.started}"))
            if wait_until_serving(processes, ports, kind.text()):
                break
            kill_all(processes)
        else:
            raise SystemExit(f"{kind.text()} does not start; {self.log_of_redis(base).read_text()}")
        if kind.primaries:
            create_redis_cluster(ports, kind.primaries)
        for port in ports[max(kind.primaries, 1) :]:
            wait_for(lambda: info(port, "replication").get("master_link_status") == "up", f"{kind.text()}: a replica does not follow")
        return Server(
            kind.text(), tuple(ports), tuple(process.pid for process in processes), is_ringkv=False, is_unpinned=kind.is_unpinned
        )

    def launch_redis(self, kind: Redis, base: int, port: int) -> None:
        """Starts the process with this port. `base` is the port of the first process. Each one has its own working directory, with its
        process id in the file `pid`."""
        log = self.log_of_redis(port)
        log.parent.mkdir(exist_ok=True)
        program = self.valkey if kind.is_valkey else "redis-server"
        command = [*self.pinned(kind), program, "--port", str(port), "--bind", HOST, "--save", ""]
        command += ["--appendonly", "yes", "--appendfsync", "always"] if kind.is_synced else ["--appendonly", "no"]
        command += ["--repl-diskless-sync-delay", "0", "--logfile", str(log)]
        command += ["--loadmodule", str(kind.module)] if kind.module else []
        if kind.primaries:
            command += ["--cluster-enabled", "yes", "--cluster-port", str(port + kind.processes)]
        elif port != base:
            command += ["--replicaof", HOST, str(base + 1 + kind.replicas if kind.round_trip_us else base)]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, cwd=log.parent)
        self.processes[kind].append(process)
        (log.parent / "pid").write_text(str(process.pid))

    def log_of_redis(self, port: int) -> Path:
        """The log file of the redis-server with this port."""
        return self.directory / f"redis-{self.started}-{port}" / "log"


def kill_last(count: int, pids: tuple[int, ...], ports: tuple[int, ...]) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Kills the last `count` nodes and waits until the others see that they are down. Returns the remaining process ids and ports."""
    for pid in pids[-count:]:
        os.kill(pid, signal.SIGKILL)
    left = ports[:-count]
    wait_for(lambda: all(info(port, "ring").get("peers_up") == str(len(left) - 1) for port in left), "a killed node is still taken for alive")
    return pids[:-count], left


def wait_for_hints(server: Server) -> None:
    """Waits until a ringkv cluster has no hints and no writes in flight. Before that, a read of one copy may miss a write that has not
    arrived there yet. With dead nodes it waits only for the writes in flight, as the hints for a dead node remain."""
    pending = r"\bin_flight=[1-9]" if server.has_dead else r"\b(hints|in_flight)=[1-9]"

    def has_no_hints(port: int) -> bool:
        said = [*info(port, "ring").values(), *info(port, "convergence").values()]
        return bool(said) and not any(re.search(pending, line) for line in said)

    wait_for(lambda: all(has_no_hints(port) for port in server.ports), f"{server.name}: writes are still on their way")


def kill_all(processes: list[subprocess.Popen[bytes]]) -> None:
    """Kills these processes with SIGKILL, as they have no data to save."""
    for process in processes:
        process.send_signal(signal.SIGKILL)
    for process in processes:
        process.wait(timeout=STOP_SECONDS_MAX)


def create_redis_cluster(ports: range, primaries: int) -> None:
    """Forms a Redis Cluster of empty servers. The first ones get equal shares of the slots, and the others become their replicas."""
    for number, port in enumerate(ports):
        ask(port, "CLUSTER", "SET-CONFIG-EPOCH", number + 1)
        if number < primaries:
            first, after = (SLOTS * at // primaries for at in (number, number + 1))
            ask(port, "CLUSTER", "ADDSLOTSRANGE", first, after - 1)
        if number:
            ask(port, "CLUSTER", "MEET", HOST, ports[0], ports[0] + len(ports))

    def is_joined(port: int) -> bool:
        said = dict(line.split(":", 1) for line in str(ask(port, "CLUSTER", "INFO")).splitlines())
        return said["cluster_state"] == "ok" and said["cluster_known_nodes"] == str(len(ports))

    wait_for(lambda: all(is_joined(port) for port in ports), "the Redis Cluster does not come together")
    for number, port in enumerate(ports[primaries:]):
        ask(port, "CLUSTER", "REPLICATE", ask(ports[number % primaries], "CLUSTER", "MYID"))


def wait_until_serving(processes: list[subprocess.Popen[bytes]], ports: range, name: str) -> bool:
    """Waits until each of these servers replies at its port. Returns false if one has exited, for example because another process took
    its port."""
    def has_ended() -> bool:
        return any(process.poll() is not None for process in processes)

    def all_answer() -> bool:
        # The reply may come from another server that took the port.
        return all(info(port, "server").get("process_id") == str(process.pid) for process, port in zip(processes, ports))

    wait_for(lambda: has_ended() or all_answer(), f"{name} does not answer")
    return not has_ended()


def wait_for(condition: Callable[[], bool], complaint: str) -> None:
    """Waits until a condition is true. Ends the program with `complaint` after READY_SECONDS_MAX."""
    deadline = time.monotonic() + READY_SECONDS_MAX
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(complaint)
        time.sleep(0.05)


def free_base_port(count: int) -> int:
    """The first of `count` consecutive free ports, below the range that the system uses for outgoing connections."""
    for _ in range(50):
        base = random.randrange(12000, 32000)
        if all(is_free(port) for port in range(base, base + count)):
            return base
    raise SystemExit(f"found no {count} neighbouring free ports")


def is_free(port: int) -> bool:
    """Whether no process listens on this port."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
        return True
