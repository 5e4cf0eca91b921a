"""Servers with directories and limits of memory, and their loads, for bench/drivers/storage_bench.py."""

import itertools
import os
import random
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from measure.basics import CLIENTS, HOST, VALUE_BYTES, ask, info
from measure.servers import Ringkv, free_base_port, wait_for

PIPELINE = 64
OK = b"+OK\r\n"
SET = b"*3\r\n$3\r\nSET\r\n$16\r\n%s\r\n" + b"$%d\r\n%s\r\n" % (VALUE_BYTES, b"v" * VALUE_BYTES)
GET = b"*2\r\n$3\r\nGET\r\n$16\r\n%s\r\n"
REPLY_SECONDS_MAX = 60


class Node:
    """One process of a server, in a directory of its own."""

    def __init__(self, command: list[str], port: int, directory: Path) -> None:
        self.command, self.port, self.directory = command, port, directory
        self.start()

    def start(self) -> None:
        """Starts the process, and does not wait for it."""
        self.process = subprocess.Popen(self.command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def kill(self) -> None:
        """Ends it with SIGKILL."""
        self.process.kill()
        self.process.wait()

    def wait_until(self, field: str, value: str) -> None:
        """Waits for a value in INFO persistence."""
        wait_for(lambda: info(self.port, "persistence").get(field) == value, f"{self.command}: {field} is not {value}")

    def cpu_seconds(self, main_only: bool = False) -> float:
        """How long its threads have run, or the one that serves clients."""
        tasks = Path(f"/proc/{self.process.pid}/task")
        paths = [tasks / f"{self.process.pid}/schedstat"] if main_only else tasks.glob("*/schedstat")
        return sum(int(path.read_text().split()[0]) for path in paths) / 1e9

    def resident_bytes(self) -> int:
        """Its resident memory, code included."""
        return int(Path(f"/proc/{self.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def pin(self, main_core: int, other_core: int) -> None:
        """Binds the thread that serves clients to a core, and all others."""
        for thread in map(int, os.listdir(f"/proc/{self.process.pid}/task")):
            os.sched_setaffinity(thread, {main_core if thread == self.process.pid else other_core})

    def disk_bytes(self) -> int:
        """The size of its files, which may be renamed and removed meanwhile."""
        while True:
            with suppress(FileNotFoundError):
                return sum(os.stat(Path(parent, name)).st_size for parent, _, names in os.walk(self.directory) for name in names)


@contextmanager
def running(nodes: int, settings: str = "") -> Iterator[list[Node]]:
    """So many nodes of ringkv, each with a copy of every key, or for 0 a redis-server. The settings are flags that both know."""
    with ExitStack() as stack:
        base, started = free_base_port(nodes + 1), []
        for number in range(max(nodes, 1)):
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=".")))
            command = ["redis-server", "--bind", HOST, "--port", str(base), "--save", ""]
            if nodes:
                (directory / "cluster.toml").write_text(Ringkv(nodes, nodes, nodes // 2 + 1, 1).config(base, directory))
                command = [os.environ["RINGKV_BIN"], *f"--config cluster.toml --node node-{number + 1} --threads 1 --log error".split()]
            started.append(Node(command + settings.split(), base + number, directory))
            stack.callback(started[-1].kill)
        for node in started:
            node.wait_until("loading", "0")
        wait_for(lambda: nodes < 2 or ask(base, "WAIT", nodes - 1, 100) == nodes - 1, "the nodes do not count each other")
        yield started


@contextmanager
def single_server(program: str, flags: str = "--appendonly yes --loglevel warning") -> Iterator[Node]:
    """One server in a new directory, with these flags and otherwise its default settings."""
    with tempfile.TemporaryDirectory(dir=".") as directory:
        port = free_base_port(1)
        node = Node([program, *f"--bind {HOST} --port {port} --dir . {flags}".split()], port, Path(directory))
        try:
            node.wait_until("loading", "0")
            yield node
        finally:
            node.kill()


def benchmark_sets(node: Node, clients: int, pipeline: int, count: int) -> float:
    """The SETs per second of redis-benchmark."""
    options = f"-h {HOST} -p {node.port} -t set -r 100000 -d {VALUE_BYTES} -c {clients} -P {pipeline} -n {count} --csv"
    done = subprocess.run(["redis-benchmark", *options.split()], check=True, capture_output=True, text=True, timeout=REPLY_SECONDS_MAX)
    return float(done.stdout.splitlines()[-1].split(",")[1].strip('"'))


class Connection:
    """A connection for pipelines of SET and GET."""

    def __init__(self, node: Node) -> None:
        self.socket = socket.create_connection((HOST, node.port), timeout=REPLY_SECONDS_MAX)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def expect_ok(self, count: int) -> None:
        """Reads the replies of SETs, and ends the program if one has failed."""
        if (replies := self.replies.read(len(OK) * count)) != OK * count:
            raise SystemExit(f"a SET has failed: {replies.replace(OK, b'')!r}")

    def read_through(self, keys: list[bytes]) -> int:
        """Reads keys and writes those that are missing, as the user of a cache does. Returns the number of hits."""
        self.socket.sendall(b"".join(GET % key for key in keys))
        missing = []
        for key in keys:
            line = self.replies.readline()
            if line == b"$-1\r\n":
                missing.append(key)
            elif not (line.startswith(b"$") and self.replies.readline()):
                raise SystemExit(f"a GET has failed: {line!r}")
        self.socket.sendall(b"".join(SET % key for key in missing))
        self.expect_ok(len(missing))
        return len(keys) - len(missing)


def ascending(first: int, end: int) -> Iterator[bytes]:
    """Pipelines that write each key of a range."""
    template = b"".join(SET % (b"key:##########%02d" % number) for number in range(PIPELINE))
    return (template.replace(b"##########", b"%010d" % number) for number in range(first // PIPELINE, end // PIPELINE))


def at_random(keys: int) -> Iterator[bytes]:
    """Endless pipelines that write any of so many keys. They are made beforehand, so that the client is faster than any server."""
    return itertools.cycle([b"".join(SET % (b"key:%012d" % key) for key in random.choices(range(keys), k=PIPELINE)) for _ in range(8000)])


def write_all(node: Node, pipelines: Iterable[bytes], watch: Callable[[], None] = lambda: None) -> None:
    """Sends pipelines as fast as the node answers, on many connections. Calls `watch` each time all have had their turn."""
    connections, sent = [Connection(node) for _ in range(CLIENTS)], 0
    for connection, pipeline in zip(itertools.cycle(connections), pipelines):
        if sent >= CLIENTS:
            connection.expect_ok(PIPELINE)
        connection.socket.sendall(pipeline)
        sent += 1
        if sent % CLIENTS == 0:
            watch()
    for connection in connections[:sent]:
        connection.expect_ok(PIPELINE)


def write_paced(node: Node, pipelines: Iterable[bytes], per_second: int, watch: Callable[[], None], every: int = 100) -> list[float]:
    """Writes so many keys per second on one connection, and calls `watch` after `every` few. Returns the sorted round trips in ms."""
    connection, began, times = Connection(node), time.monotonic(), []
    for number, pipeline in enumerate(pipelines):
        time.sleep(max(0, began + number * PIPELINE / per_second - time.monotonic()))
        sent_at = time.monotonic()
        connection.socket.sendall(pipeline)
        connection.expect_ok(PIPELINE)
        times.append((time.monotonic() - sent_at) * 1e3)
        if number % every == 0:
            watch()
    return sorted(times)
