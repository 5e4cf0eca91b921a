"""A connection that sends several commands in one piece, as client libraries do."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager

from measure.basics import HOST, ErrorReply

REPLY_SECONDS_MAX = 60

Command = tuple[object, ...]


def multi(*commands: Command) -> list[Command]:
    """These commands as a transaction."""
    return [("MULTI",), *commands, ("EXEC",)]


class Connection:
    """Replies are only checked for errors, as decoding them would make the client slower than the servers."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection((HOST, port), timeout=REPLY_SECONDS_MAX)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")
        self.awaited = 0

    def send(self, commands: Sequence[Command]) -> None:
        """Sends a pipeline."""
        arrays = ([word if isinstance(word, bytes) else str(word).encode() for word in command] for command in commands)
        encoded = (b"*%d\r\n" % len(array) + b"".join(b"$%d\r\n%s\r\n" % (len(one), one) for one in array) for array in arrays)
        self.socket.sendall(b"".join(encoded))
        self.awaited += len(commands)

    def receive(self) -> str | None:
        """Reads the replies to all that was sent. Returns the first error in them, also from within the reply to EXEC."""
        error = None
        while self.awaited:
            self.awaited -= 1
            line = self.replies.readline()
            kind = line[:1]
            if kind == b"*":
                self.awaited += max(int(line[1:]), 0)
            elif kind == b"$" and (length := int(line[1:])) >= 0:
                self.replies.read(length + 2)
            elif kind == b"-":
                error = error or line[1:].decode(errors="replace").rstrip()
            elif not kind:
                raise ConnectionError("the server has closed the connection")
        return error

    def run(self, commands: Sequence[Command]) -> None:
        """Sends a pipeline and waits for its replies. Raises `ErrorReply` if one is an error."""
        self.send(commands)
        if error := self.receive():
            raise ErrorReply(error)

    def close(self) -> None:
        """Closes the connection."""
        self.replies.close()
        self.socket.close()


@contextmanager
def spread_connections(ports: Sequence[int], count: int) -> Iterator[list[Connection]]:
    """Opens so many connections, to each port in turn."""
    with ExitStack() as stack:
        yield [stack.enter_context(closing(Connection(ports[number % len(ports)]))) for number in range(count)]
