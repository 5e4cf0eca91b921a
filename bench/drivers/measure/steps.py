"""Loads that work in steps: all clients send a request at once, so a node finds them waiting, as a full one does."""

import random
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from measure.basics import HOST, VALUE_BYTES
from measure.servers import Server

CLIENTS_PER_NODE = 32
KEYS = 10_000
VALUE = "x" * VALUE_BYTES
# Each client draws its requests from so many.
REQUESTS_PER_CLIENT = 8
REPLY_SECONDS_MAX = 30

Command = Sequence[object]
# Does some operations, and returns how many.
Step = Callable[[], int]


@dataclass(frozen=True)
class Requests:
    """Each operation is a pipeline that `make` builds from so many `keys`. Its replies have so many `lines`."""

    make: Callable[[list[str]], list[Command]]
    lines: int
    keys: int = 1
    # The keys with the prefix "k" have strings. The others are written, each by one client.
    prefix: str = "k"


@dataclass(frozen=True)
class Queues:
    """Each operation is a job of BullMQ, from its producer to its worker. The queues are named by this pattern."""

    pattern: str


def encode(commands: list[Command]) -> bytes:
    return "".join(f"*{len(words)}\r\n" + "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words) for words in commands).encode()


def connect(port: int) -> socket.socket:
    connection = socket.create_connection((HOST, port), REPLY_SECONDS_MAX)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def skip_replies(connection: socket.socket, lines: int) -> None:
    """Reads so many lines. An error or a miss ends the program."""
    while lines > 0:
        data = connection.recv(1 << 16)
        if data[:1] in (b"-", b"") or b"\n-" in data or b"$-1" in data:
            raise SystemExit(f"a request has failed: {data[:200]!r}")
        lines -= data.count(b"\n")


def cpu_seconds(server: Server) -> list[float]:
    """Of each process, from the clock that clock_getcpuclockid(3) names. Its ticks in /proc are too coarse."""
    return [time.clock_gettime(~pid << 3 | 2) for pid in server.pids]


def fill(server: Server) -> None:
    with connect(server.ports[0]) as connection:
        connection.sendall(encode([("SET", f"k{number}", VALUE) for number in range(KEYS)]))
        skip_replies(connection, KEYS)


@contextmanager
def steps(server: Server, load: Requests | Queues, bullmq: Path) -> Iterator[Step]:
    with of_requests(server, load) if isinstance(load, Requests) else of_queues(server, load, bullmq) as step:
        yield step


@contextmanager
def of_requests(server: Server, load: Requests) -> Iterator[Step]:
    names, ports = [f"{load.prefix}{number}" for number in range(KEYS)], CLIENTS_PER_NODE * server.ports
    with ExitStack() as stack:
        clients = []
        for number, port in enumerate(ports):
            own = names if load.prefix == "k" else names[number :: len(ports)]
            requests = [encode(load.make(random.sample(own, load.keys))) for _ in range(REQUESTS_PER_CLIENT)]
            clients.append((stack.enter_context(connect(port)), requests))

        def step() -> int:
            for connection, requests in clients:
                connection.sendall(random.choice(requests))
            for connection, _ in clients:
                skip_replies(connection, load.lines)
            return len(clients)

        yield step


@contextmanager
def of_queues(server: Server, load: Queues, bullmq: Path) -> Iterator[Step]:
    command = ["node", str(bullmq / "queues.mjs"), load.pattern, *map(str, server.ports)]
    with subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as driver:

        def step() -> int:
            assert driver.stdin and driver.stdout
            driver.stdin.write(b"\n")
            if not (jobs := driver.stdout.readline()):
                raise SystemExit("BullMQ has failed, see above")
            return int(jobs)

        try:
            yield step
        finally:
            driver.terminate()
