"""A client that moves to another node while its own restarts, and knows which requests may fail."""

import math
import socket
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TypeAlias

HOST = "127.0.0.1"
# Longest wait for a reply. A node always replies within a few request timeouts.
REPLY_SECONDS_MAX = 30.0
# The pause before each request while the load is light.
LIGHT_LOAD_PAUSE_SECONDS = 0.2

Reply: TypeAlias = "str | int | None | list[Reply]"
Command = Sequence[str | int]


class ErrorReply(Exception):
    """An error reply."""

    @property
    def code(self) -> str:
        """The error code, which is the first word."""
        return str(self).split(" ", 1)[0]


def encode(command: Command) -> bytes:
    """A command as a client sends it."""
    parts = [str(word).encode() for word in command]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Connection:
    """One client's connection to a node."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection((HOST, port), timeout=REPLY_SECONDS_MAX)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def ask(self, *words: str | int) -> Reply:
        """Sends a command and returns its reply."""
        return self.pipeline([words])[0]

    def pipeline(self, commands: Sequence[Command]) -> list[Reply]:
        """Sends commands in one piece and returns their replies."""
        self.socket.sendall(b"".join(map(encode, commands)))
        return [self.read() for _ in commands]

    def read(self) -> Reply:
        """Reads the next reply. Raises `ErrorReply` for an error."""
        line = self.replies.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("closed by the node")
        kind, text = line[:1], line[1:-2].decode()
        if kind == b"-":
            raise ErrorReply(text)
        if kind == b":":
            return int(text)
        if kind == b"$":
            return None if text == "-1" else self.replies.read(int(text) + 2)[:-2].decode()
        if kind == b"*":
            return None if text == "-1" else [self.read() for _ in range(int(text))]
        return text

    def close(self) -> None:
        """Closes the connection."""
        self.replies.close()
        self.socket.close()


class UpgradeStatus:
    """The progress of the upgrade, which the clients need to know."""

    def __init__(self, ports: list[int], read_quorum: int) -> None:
        self.ports = ports
        self.read_quorum = read_quorum
        self.is_over = threading.Event()
        # For each node: whether it restarts now, and how often it has restarted.
        self.restarting = [False] * len(ports)
        self.restart_counts = [0] * len(ports)
        # The current step, for error messages.
        self.step = "all nodes serve"
        # The time from which the clients are slowed down.
        self.light_from = math.inf

    @contextmanager
    def light_load(self, after_seconds: float = 0) -> Iterator[None]:
        """Slows the clients down, so that they leave processor time for the work that is awaited meanwhile."""
        self.light_from = time.monotonic() + after_seconds
        try:
            yield
        finally:
            self.light_from = math.inf

    def begin_restart(self, node: int) -> None:
        """Marks a node as restarting: from now on its clients' requests may fail."""
        self.restarting[node] = True
        self.restart_counts[node] += 1


@dataclass
class Client(ABC):
    """A client of the cluster, and the errors that it found."""

    number: int
    status: UpgradeStatus
    connection: Connection | None = None
    node: int = 0
    served: int = 0
    # How many requests failed because their node restarted.
    allowed_failures: int = 0
    errors: list[str] = field(default_factory=list)

    @abstractmethod
    def run(self) -> None:
        """Sends requests until the upgrade is over."""

    def request(self, *words: str | int) -> Reply:
        """Sends one command, as `request_all` does."""
        return self.request_all([words])

    def read_back(self, *words: str | int) -> Reply:
        """Reads the key that the last request has written. With R = 1, only the node that has acknowledged the write must show it
        at once. At another node the read is therefore repeated in a transaction, which is never stale."""
        writer = self.connection
        reply = self.request(*words)
        if self.status.read_quorum > 1 or self.connection is writer:
            return reply
        return as_list(self.request_all([("MULTI",), words, ("EXEC",)]))[0]

    def request_all(self, commands: Sequence[Command]) -> Reply:
        """Sends commands one after the other, as `request_pipelines` does, and returns the last reply."""
        return self.request_pipelines([[command] for command in commands])[-1]

    def request_pipelines(self, pipelines: Sequence[Sequence[Command]]) -> list[Reply]:
        """Sends pipelines to the chosen node and returns all replies. If a command fails, records whether that is allowed, and raises
        the error again."""
        if time.monotonic() >= self.status.light_from:
            time.sleep(LIGHT_LOAD_PAUSE_SECONDS)
        node = self.choose_node()
        restart_count = self.status.restart_counts[node]
        was_restarting = self.status.restarting[node]
        try:
            if not self.connection:
                self.connection = Connection(self.status.ports[node])
            replies = [reply for commands in pipelines for reply in self.connection.pipeline(commands)]
            self.served += 1
            return replies
        except (ErrorReply, OSError) as error:
            # The connection may be in the middle of a transaction or of a reply.
            self.disconnect()
            if was_restarting or self.status.restart_counts[node] > restart_count:
                self.allowed_failures += 1
            else:
                self.record_error(f"{pipelines[-1][-1][0]} failed with {error!r}: {pipelines}")
            raise

    def record_error(self, text: str) -> None:
        """Records an error, with the node and the current step of the upgrade."""
        self.errors.append(f"at node-{self.node + 1}, while {self.status.step}: {text}")

    def choose_node(self) -> int:
        """Chooses the preferred node or, while that restarts, the next one that does not. Keeps it as long as it is connected, but
        returns to the preferred node once that has restarted."""
        nodes = len(self.status.ports)
        preferred_node = self.number % nodes
        if self.connection and self.node != preferred_node and not self.status.restarting[preferred_node]:
            self.disconnect()
        if not self.connection:
            self.node = next(
                node % nodes for node in range(preferred_node, preferred_node + nodes) if not self.status.restarting[node % nodes]
            )
        return self.node

    def disconnect(self) -> None:
        """Closes the connection, so that the next request opens a new one."""
        if self.connection:
            self.connection.close()
        self.connection = None


def as_list(reply: Reply) -> list[Reply]:
    """A reply that must be a list."""
    assert isinstance(reply, list), reply
    return reply


def as_numbers(reply: Reply) -> list[int]:
    """A reply that must be a list of numbers or of their texts."""
    return [int(str(element)) for element in as_list(reply)]
