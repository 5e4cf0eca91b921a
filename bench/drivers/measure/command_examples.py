"""Reads bench/commands.txt, and makes commands of its lines."""

import hashlib
import itertools
import random
import re
import shlex
import socket
from dataclasses import dataclass
from pathlib import Path

from measure.basics import HOST
from measure.pipeline import Command

SCRIPT = "return redis.call('HGET', KEYS[1], ARGV[1])"
LIBRARY = """#!lua name=library
local function field(keys, arguments) return redis.call('HGET', keys[1], arguments[1]) end
redis.register_function{function_name = 'field', callback = field, flags = {'no-writes'}}"""
RISING = itertools.count(1)


@dataclass(frozen=True)
class Example:
    """Some commands, whose words may have placeholders."""

    text: str
    # Whether it is sent once for each element of the data, as a part of filling a server.
    is_repeated: bool = False

    def words(self) -> list[list[str]]:
        """The words of each command."""
        return [shlex.split(command) for command in self.text.split("; ")]


@dataclass(frozen=True)
class Data:
    """What the placeholders stand for at one server."""

    size: int
    payload: bytes = b""

    def commands(self, templates: list[list[str]], element: int = 0) -> list[Command]:
        """One run of an example with these words. `element` takes the place of %."""
        rising = next(RISING)
        return [(name, *(self.word(word, rising, element) for word in words)) for name, *words in templates]

    def word(self, template: str, rising: int, element: int) -> str | bytes:
        """A word without placeholders."""
        match template:
            case "PAYLOAD":
                return self.payload
            case "TEXT":
                return "a" * self.size
            case "SIZE":
                return str(self.size)
            case "SCRIPT":
                return SCRIPT
            case "DIGEST":
                return hashlib.sha1(SCRIPT.encode()).hexdigest()
            case "LIBRARY":
                return LIBRARY
        word = template.replace("@@", str(rising)).replace("%", str(element))
        return re.sub("#", lambda _: str(random.randrange(self.size)), word)


def read_examples() -> tuple[list[Example], list[Example]]:
    """The examples that fill a server, and those that are timed."""
    filling, timed = [], []
    for line in (Path(__file__).parents[2] / "commands.txt").read_text().splitlines():
        first, _, rest = line.partition(" ")
        if first in ("fill", "once"):
            filling.append(Example(rest, is_repeated=first == "fill"))
        elif first not in ("", "#", "untimed"):
            timed.append(Example(line))
    return filling, timed


def dump(port: int, key: str) -> bytes:
    """The reply to DUMP of a key that exists."""
    with socket.create_connection((HOST, port)) as connection, connection.makefile("rb") as replies:
        connection.sendall(f"DUMP {key}\r\n".encode())
        length = int(replies.readline().removeprefix(b"$"))
        return replies.read(length)
