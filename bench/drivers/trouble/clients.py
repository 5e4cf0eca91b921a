"""Clients that take little processor time: they send inline commands, and search the replies only for errors."""

import re
import socket
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field

from measure.basics import HOST

from trouble.plan import PATIENCE_SECONDS, Failure

PIPELINE_BYTES = 256 << 10


class Connection:
    """A connection for commands whose replies have no text of the client's."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection((HOST, port), timeout=PATIENCE_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def close(self) -> None:
        """Closes the socket."""
        self.socket.close()

    def errors_of(self, pipeline: str) -> Counter[str]:
        """Sends commands and then a PING, whose reply is the last one. Counts the error replies."""
        self.socket.sendall(pipeline.encode() + b"PING\r\n")
        replies = bytearray(b"\n")
        while not replies.endswith(b"+PONG\r\n"):
            received = self.socket.recv(1 << 16)
            if not received:
                raise Failure("a node has closed a connection")
            replies += received
        return Counter(error.decode() for error in re.findall(rb"\n-([^\r]*)", replies))


def require_none(errors: Counter[str]) -> None:
    """Fails if there are errors."""
    if errors:
        raise Failure(f"{errors.total():,} error replies, most often {errors.most_common(1)[0][0]}")


def pipelines(template: str, numbers: range) -> Iterator[str]:
    """The commands for these numbers, each of which takes the place of every # in the template."""
    parts = f"{template}\r\n".split("#")
    depth = max(1, PIPELINE_BYTES // (len(template) + 8 * len(parts)))
    for first in range(0, len(numbers), depth):
        yield "".join([str(number).join(parts) for number in numbers[first : first + depth]])


def send_all(ports: Sequence[int], loads: Sequence[Iterable[str]]) -> float:
    """Gives each load a connection, at which its pipelines are sent one after the other. Returns the seconds that all took."""

    def send(number: int) -> None:
        with closing(Connection(ports[number % len(ports)])) as connection:
            for pipeline in loads[number]:
                require_none(connection.errors_of(pipeline))

    began = time.monotonic()
    with ThreadPoolExecutor(len(loads)) as threads:
        list(threads.map(send, range(len(loads))))
    return time.monotonic() - began


def fill(ports: Sequence[int], template: str, count: int) -> float:
    """Sends a template for so many numbers, with one connection for each port. Returns the seconds that this took."""
    return send_all(ports, [pipelines(template, range(first, count, len(ports))) for first in range(len(ports))])


@dataclass
class Replies:
    """What steady clients have seen so far."""

    arrivals: list[float] = field(default_factory=list)
    waits: list[float] = field(default_factory=list)

    def rate(self, begin: float, seconds: float) -> float:
        """Replies per second in a period."""
        return sum(begin <= arrival < begin + seconds for arrival in self.arrivals) / seconds


@contextmanager
def steady_clients(ports: Sequence[int], template: str, pause: float) -> Iterator[Replies]:
    """While the block runs, a client at each port sends one command after the other; without a template, only PING."""
    replies = Replies()
    is_over = threading.Event()

    def run(port: int) -> None:
        with closing(Connection(port)) as connection:
            while not is_over.wait(pause):
                unique = f"{threading.get_native_id()}{time.monotonic_ns()}"
                began = time.monotonic()
                require_none(connection.errors_of(template and template.replace("#", unique) + "\r\n"))
                replies.waits.append(time.monotonic() - began)
                replies.arrivals.append(time.monotonic())

    with ThreadPoolExecutor(len(ports)) as threads:
        clients = threads.map(run, ports)
        try:
            yield replies
        finally:
            is_over.set()
            list(clients)
