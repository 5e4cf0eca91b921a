"""Loads that work in steps: all clients send a request at once, so a node finds them waiting, as a full one does."""

import binascii
import json
import random
import socket
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from measure.basics import HOST, SLOTS, VALUE_BYTES, ask, info, masters
from measure.servers import Server, wait_for

CLIENTS_PER_NODE = 32
QUEUES_PER_NODE = 2
QUEUES_MIN = 6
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
    # Whether each gets a rule for hash tags, with its name as the tag.
    has_rules: bool = False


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


def by_first_replica(server: Server, names: list[str]) -> dict[int, list[str]]:
    """For each port, the names of which its server is the first replica."""
    if len(server.ports) == 1:
        return {server.ports[0]: names}
    ports = {slot: port for first, last, port in masters(server.ports[0]) for slot in range(first, last + 1)}
    shares = defaultdict(list)
    for name in names:
        shares[ports[binascii.crc_hqx(name.strip("{}").encode(), 0) % SLOTS]].append(name)
    return shares


def fill(server: Server) -> None:
    for port, names in by_first_replica(server, [f"k{number}" for number in range(KEYS)]).items():
        with connect(port) as connection:
            connection.sendall(encode([("SET", name, VALUE) for name in names]))
            skip_replies(connection, len(names))


@contextmanager
def steps(server: Server, load: Requests | Queues, at_keys: bool, bullmq: Path) -> Iterator[Step]:
    """With `at_keys`, clients use the first replica of their keys. Otherwise their node has nothing to do with these."""
    with of_requests(server, load, at_keys) if isinstance(load, Requests) else of_queues(server, load, at_keys, bullmq) as step:
        yield step


@contextmanager
def of_requests(server: Server, load: Requests, at_keys: bool) -> Iterator[Step]:
    names = [f"{load.prefix}{number}" for number in range(KEYS)]
    shares = by_first_replica(server, names) if at_keys else {port: names[at :: len(server.ports)] for at, port in enumerate(server.ports)}
    with ExitStack() as stack:
        clients = []
        for port, share in shares.items():
            for number in range(CLIENTS_PER_NODE):
                own = share if load.prefix == "k" else share[number::CLIENTS_PER_NODE]
                requests = [encode(load.make(random.sample(own, load.keys))) for _ in range(REQUESTS_PER_CLIENT)]
                clients.append((stack.enter_context(connect(port)), requests))

        def step() -> int:
            for connection, requests in clients:
                connection.sendall(random.choice(requests))
            for connection, _ in clients:
                skip_replies(connection, load.lines)
            return len(clients)

        yield step


def plan_queues(server: Server, load: Queues, at_keys: bool) -> list[tuple[str, int, int]]:
    """The name of each queue, and the ports of its producer and its worker. All nodes are the first replica of as many."""
    count = max(QUEUES_MIN, QUEUES_PER_NODE * len(server.ports))
    shares = by_first_replica(server, [load.pattern % number for number in range(KEYS)])
    plan = [(name, port, port) for port, names in shares.items() for name in names[: count // len(shares)]]
    random.shuffle(plan)
    ports = server.ports * (count + 1)
    return plan if at_keys else [(name, ports[number], ports[number + 1]) for number, (name, _, _) in enumerate(plan)]


@contextmanager
def of_queues(server: Server, load: Queues, at_keys: bool, bullmq: Path) -> Iterator[Step]:
    plan = plan_queues(server, load, at_keys)
    if load.has_rules and len(server.ports) > 1:
        rules = [word for name, _, _ in plan for word in ("ADD", f"{name}=bull:{name}:")]
        ask(server.ports[0], "CLUSTER", "TAGS", *rules, seconds=REPLY_SECONDS_MAX)
        wait_for(lambda: all(info(port, "ring")["topology_changing"] == "0" for port in server.ports), "the rules do not take effect")
    command = ["node", str(bullmq / "queues.mjs"), json.dumps(plan)]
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
