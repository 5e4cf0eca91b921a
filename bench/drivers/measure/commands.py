"""Loads of any commands on the first port of a server. In a command, # stands for a random number of twelve digits."""

import random
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from measure.basics import CLIENTS, HOST, ErrorReply, ask

RUN_SECONDS_MAX = 120
PIPELINE = 16
ELEMENTS_PER_COMMAND = 500


def repeat(port: int, count: int, words: Sequence[str], numbers: int, pipeline: int = PIPELINE, clients: int = CLIENTS) -> None:
    """Sends a command `count` times by redis-benchmark, which fails on an error reply."""
    options = ["-p", port, "-q", "-c", clients, "-P", pipeline, "-n", count, "-r", numbers]
    command = ["redis-benchmark", *map(str, options), *(word.replace("#", "__rand_int__") for word in words)]
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=RUN_SECONDS_MAX)


def fill(port: int, command: str, element: str, count: int) -> None:
    """Sends `command` with the words of `element` for each number below `count`."""
    for first in range(0, count, ELEMENTS_PER_COMMAND):
        elements = (element.replace("#", f"{number:012}") for number in range(first, first + ELEMENTS_PER_COMMAND))
        ask(port, *command.split(), *" ".join(elements).split())


@contextmanager
def connections(port: int, count: int) -> Iterator[list[socket.socket]]:
    """Opens so many connections."""
    with ExitStack() as stack:
        yield [stack.enter_context(socket.create_connection((HOST, port), timeout=RUN_SECONDS_MAX)) for _ in range(count)]


def encode(*commands: str) -> bytes:
    """Commands in RESP."""
    arrays = (command.encode().split() for command in commands)
    return b"".join(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words) for words in arrays)


def read_lines(clients: Sequence[socket.socket], count: int) -> None:
    """Reads so many lines of each client's replies, in which only an error has a minus."""
    for client in clients:
        left = count
        while left > 0:
            received = client.recv(1 << 16)
            if not received or b"-" in received:
                raise ErrorReply(received.decode() or "the server has closed the connection")
            left -= received.count(b"\n")


def count_with_expiry(port: int, count: int, keys: int) -> None:
    """Sends the transaction of a rate limiter `count` times, four in each pipeline."""
    transactions = [encode("MULTI", f"INCR r:{key}", f"EXPIRE r:{key} 600", "EXEC") for key in range(keys)]
    per_pipeline, reply_lines = PIPELINE // 4, 6
    with connections(port, CLIENTS) as clients:
        for _ in range(count // (CLIENTS * per_pipeline)):
            for client in clients:
                client.sendall(b"".join(random.choices(transactions, k=per_pipeline)))
            read_lines(clients, per_pipeline * reply_lines)


def publish(port: int, count: int, subscribers: int) -> None:
    """Publishes `count` messages from one client, and reads them at each subscriber."""
    confirmation_lines, message_lines = 6, 7
    with connections(port, 1 + subscribers) as (publisher, *readers):
        for reader in readers:
            reader.sendall(encode("SUBSCRIBE news"))
        read_lines(readers, confirmation_lines)
        for _ in range(count // PIPELINE):
            publisher.sendall(encode("PUBLISH news message") * PIPELINE)
            read_lines([publisher], PIPELINE)
            read_lines(readers, PIPELINE * message_lines)
