"""Takes away the node that clients are writing to, and checks that they go on and that no acknowledged write is lost.

scripts/clients.sh runs this as a test, and scripts/clients_failover.sh for the times that it prints. The cluster is one that
start_cluster.sh has started, with Sentinel ports and R + W > N. A killed node is restarted in the end.
"""

import argparse
import itertools
import os
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import redis  # type: ignore[import-not-found]

ROOT = Path(__file__).resolve().parents[2]
HOST = "127.0.0.1"
# How long anything may take that is not measured.
PATIENCE_SECONDS = 60.0
# How many writes each client makes before the fault, and after it.
WRITES = 200


@dataclass
class Node:
    name: str
    pid: int
    port: int

    def client(self) -> redis.Redis:
        return redis.Redis(HOST, self.port, socket_timeout=PATIENCE_SECONDS, decode_responses=True)

    def sentinel_port(self) -> int:
        return int(self.client().config_get("sentinel-port")["sentinel-port"])

    def writes(self) -> int:
        return int(self.client().info("commandstats").get("cmdstat_set", {}).get("calls", 0))


def wait_for(holds: Callable[[], bool], seconds: float = PATIENCE_SECONDS) -> bool:
    deadline = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.005)
    return True


def require(holds: bool, complaint: str) -> None:
    if not holds:
        sys.exit(f"FAILED: {complaint}")


@contextmanager
def running(command: list[str], log: Path) -> Iterator[subprocess.Popen[str]]:
    with log.open("a") as errors, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


class Writer:
    """A process that writes with one library, and the keys and times of its acknowledged writes."""

    def __init__(self, stack: ExitStack, library: str, way: str, ports: list[int], state: Path) -> None:
        python = [sys.executable, str(ROOT / "scripts/clients/writer.py")]
        program = python if library == "redis-py" else ["node", str(ROOT / "target/clients/writer.mjs"), library]
        self.library = library
        self.writes: list[tuple[str, float]] = []
        self.process = stack.enter_context(running([*program, way, uuid.uuid4().hex, *map(str, ports)], state / "writers.log"))
        reader = threading.Thread(target=self.read)
        reader.start()
        # In reverse order: the reader has to reach the end of the pipe before that is closed.
        stack.callback(reader.join)
        stack.callback(self.process.kill)

    def read(self) -> None:
        for line in self.process.stdout or []:
            # The process may be killed in the middle of a line.
            if line.endswith("\n"):
                key, moment = line.split()
                self.writes.append((key, float(moment)))

    def has_written_since(self, moment: float) -> bool:
        return len(self.writes) >= WRITES and self.writes[-WRITES][1] > moment

    def longest_gap_since(self, moment: float) -> float:
        pairs = itertools.pairwise(at for _, at in self.writes[:])
        return max(later - earlier for earlier, later in pairs if later > moment)


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


@contextmanager
def haproxy(nodes: list[Node], state: Path, idle_timeout: str = "1m", edits: dict[str, str] | None = None) -> Iterator[int]:
    """Runs the file of deploy/ with these nodes' addresses and further edits, and yields its port."""
    with socket.create_server((HOST, 0)) as free:
        port: int = free.getsockname()[1]
    changes = {f"10.0.0.{number}:7001": f"{HOST}:{node.port}" for number, node in enumerate(nodes, 1)}
    changes |= {"bind :6379": f"bind {HOST}:{port}"}
    changes |= {f"timeout {side} 1m": f"timeout {side} {idle_timeout}" for side in ("client", "server")}
    text = (ROOT / "deploy/haproxy/haproxy.cfg").read_text()
    for old, new in (changes | (edits or {})).items():
        require(old in text, f"haproxy.cfg has no {old}")
        text = text.replace(old, new)
    (state / "haproxy.cfg").write_text(text)
    with running(["haproxy", "-f", str(state / "haproxy.cfg")], state / "haproxy.log"):
        require(wait_for(lambda: listens(port)), "HAProxy does not start")
        yield port


def check_silent_client(nodes: list[Node], state: Path) -> None:
    """A client that blocks for longer than HAProxy's idle timeouts gets its reply."""
    with haproxy(nodes, state, idle_timeout="500ms") as port, socket.create_connection((HOST, port), PATIENCE_SECONDS) as client:
        client.sendall(b"BLPOP failover:empty 1.5\r\n")
        require(client.recv(100) == b"*-1\r\n", "HAProxy has cut a blocked client")


def check_full_nodes(nodes: list[Node], state: Path) -> None:
    """A client stays connected while all nodes refuse further ones for longer than two checks take."""
    with ExitStack() as stack:
        port = stack.enter_context(haproxy(nodes, state))
        client = stack.enter_context(socket.create_connection((HOST, port), PATIENCE_SECONDS))
        client.sendall(b"PING\r\n")
        require(client.recv(100) == b"+PONG\r\n", "HAProxy reaches no node")
        for node in nodes:
            operator = stack.enter_context(redis.Redis(HOST, node.port, socket_timeout=PATIENCE_SECONDS))
            limit = operator.execute_command("CONFIG GET", "maxclients")["maxclients"]
            stack.callback(operator.config_set, "maxclients", limit, "LOCAL")
            operator.config_set("maxclients", 1, "LOCAL")
        client.sendall(b"BLPOP failover:empty 3.5\r\n")
        require(client.recv(100) == b"*-1\r\n", "HAProxy has cut a client of a full node")


def check_tls(nodes: list[Node], state: Path, certificates: Path) -> None:
    """In front of TLS ports, HAProxy names the line to enable. With that line, its checks pass and clients get through."""
    nodes = [replace(node, port=int(node.client().config_get("tls-port")["tls-port"])) for node in nodes]
    log, authority, identity = state / "haproxy.log", certificates / "ca.crt", state / "node.pem"
    log.write_text("")
    with haproxy(nodes, state):
        require(wait_for(lambda: "check-ssl" in log.read_text()), "HAProxy does not say why its checks fail")
    identity.write_text("".join((certificates / name).read_text() for name in ("node.crt", "node.key")))
    edits = {"# default-server": "default-server", "ca.crt crt node.pem": f"{authority} crt {identity}"}
    edits["option tcp-check"] = "option tcp-check\n    option log-health-checks"
    with haproxy(nodes, state, edits=edits) as port:
        require(wait_for(lambda: log.read_text().count("succeeded") >= len(nodes)), "the checks with TLS fail")
        context = ssl.create_default_context(cafile=authority)
        context.load_cert_chain(identity)
        with context.wrap_socket(socket.create_connection((HOST, port), PATIENCE_SECONDS), server_hostname=HOST) as client:
            client.sendall(b"PING\r\n")
            require(client.recv(100) == b"+PONG\r\n", "HAProxy reaches no node with TLS")


def master_port(sentinel: redis.Redis) -> int | None:
    try:
        address = sentinel.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    except redis.ConnectionError:  # A node that knows no master ends the handshake.
        return None
    return int(address[1]) if address else None


def wait_for_master(sentinel_port: int, other_than: int | None = None) -> int | None:
    """The port of the master that this Sentinel names, once it names one."""
    with redis.Redis(HOST, sentinel_port, socket_timeout=PATIENCE_SECONDS) as sentinel:
        require(wait_for(lambda: master_port(sentinel) not in (None, other_than)), f"port {sentinel_port} names no new master")
        return master_port(sentinel)


def run(options: argparse.Namespace, nodes: list[Node], stack: ExitStack) -> None:
    sentinels = {node.name: node.sentinel_port() for node in nodes}
    ports = [node.port for node in nodes]
    if options.way == "sentinel":
        # The worst order: the Sentinel that clients ask first goes down with the master.
        master = wait_for_master(sentinels[nodes[0].name])
        ports = [sentinels[node.name] for node in sorted(nodes, key=lambda node: node.port != master)]
    elif options.way == "haproxy":
        check_silent_client(nodes, options.dir)
        check_full_nodes(nodes, options.dir)
        if options.certificates:
            check_tls(nodes, options.dir, options.certificates)
        ports = [stack.enter_context(haproxy(nodes, options.dir))]
    before = {node.name: node.writes() for node in nodes}
    writers = [Writer(stack, library, options.way, ports, options.dir) for library in options.libraries]
    require(wait_for(lambda: all(writer.has_written_since(0) for writer in writers)), "the clients do not write")

    victim = max(nodes, key=lambda node: node.writes() - before[node.name])
    others = [node for node in nodes if node is not victim]
    stack.callback(restore, victim, options)
    began = time.time()
    os.kill(victim.pid, signal.SIGKILL if options.fault == "kill" else signal.SIGSTOP)
    if options.way == "sentinel":
        for node in others:
            wait_for_master(sentinels[node.name], other_than=victim.port)
        print(f"sentinel, {options.fault}, new master: {time.time() - began:.2f} s")

    wait_for(lambda: all(writer.has_written_since(began) for writer in writers), options.seconds)
    for writer in writers:
        goes_on = writer.has_written_since(began)
        gap = f"{writer.longest_gap_since(began):.2f} s" if goes_on else f"more than {options.seconds:.0f} s"
        print(f"{options.way}, {options.fault}, {writer.library}: {gap}")
        # A client without a timeout waits for a hanging node for ever.
        require(goes_on or options.fault == "hang", f"{writer.library} does not go on")
        keys = [key for key, _ in writer.writes[:]]
        require(others[0].client().exists(*keys) == len(keys), f"acknowledged writes of {writer.library} are lost")


def restore(victim: Node, options: argparse.Namespace) -> None:
    if options.fault == "hang":
        os.kill(victim.pid, signal.SIGKILL)
    require(wait_for(lambda: not listens(victim.port)), f"{victim.name} does not end")
    restart = [str(ROOT / "scripts/start_cluster.sh"), "--restart", victim.name, "--dir", str(options.dir)]
    subprocess.run(restart, check=True, stdout=subprocess.DEVNULL)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dir", type=Path, required=True, help="the state directory of the cluster")
    parser.add_argument("--seconds", type=float, default=PATIENCE_SECONDS, help="how long to wait for the clients to go on")
    parser.add_argument("--certificates", type=Path, help="the directory of the certificates, if the nodes have TLS ports")
    parser.add_argument("way", choices=["sentinel", "haproxy", "cluster"])
    parser.add_argument("fault", choices=["kill", "hang"])
    parser.add_argument("libraries", nargs="+", choices=["redis-py", "ioredis", "node-redis"])
    options = parser.parse_args()
    lines = (line.split("\t") for line in (options.dir / "nodes").read_text().splitlines())
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with ExitStack() as stack:
        run(options, [Node(name, int(pid), int(port)) for name, pid, _, port in lines], stack)


if __name__ == "__main__":
    main()
