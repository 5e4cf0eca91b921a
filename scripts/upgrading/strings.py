"""Clients that write, overwrite, delete, expire and read strings, which every release has.

Each client has its own keys, so it knows what every read must return. All clients increment the same counters.
"""

import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from .client import Client, Connection, ErrorReply, Reply, as_list

# Counters that all clients share.
COUNTERS = 4
# Times to live in milliseconds: one that ends during the test, and one that does not.
SHORT_MS, LONG_MS = 300, 3_600_000
# Seconds before and after a key's expiry in which it may exist or not, as the nodes' clocks differ a little.
EXPIRY_MARGIN = 0.1
# Two values so large that the releases transfer them between nodes in different ways.
LARGE = ("a" * 1_500_000, "b" * 1_500_000)
# A client writes a large value once in this many generations.
LARGE_EVERY = 20
KEYS_AT_ONCE = 500


@dataclass(frozen=True)
class ExpectedValue:
    """A value that a key may have, and the earliest and latest time of its expiry."""

    value: str | None
    expires: tuple[float, float] | None = None

    def allows(self, value: str | None, sent: float, received: float) -> bool:
        """Whether a read that was sent and answered at these times may return `value`."""
        if value is None and self.expires is not None and received > self.expires[0] - EXPIRY_MARGIN:
            return True
        return value == self.value and (self.expires is None or sent < self.expires[1] + EXPIRY_MARGIN)


@dataclass
class StringClient(Client):
    """A client with its own keys, and what they must contain."""

    # The values that each key may have. It is only one if the last write was acknowledged.
    expected_values: dict[str, list[ExpectedValue]] = field(default_factory=dict)
    # The replies to INCR, by counter.
    counted: dict[str, list[int]] = field(default_factory=dict)
    # How many INCRs have an unknown outcome, by counter.
    indeterminate: Counter[str] = field(default_factory=Counter)

    def run(self) -> None:
        """Uses one generation of new keys after the other until the upgrade is over."""
        generation = 0
        while not self.status.is_over.is_set():
            for place in range(8):
                self.exercise_key(f"{self.number}:{generation}:{place}", place)
                self.count(f"count:{(generation + place) % COUNTERS}")
            if generation % LARGE_EVERY == 0:
                value = LARGE[generation // LARGE_EVERY % 2]
                self.write(value, None, "SET", f"large:{self.number}", value)
                self.read(f"large:{self.number}")
            generation += 1

    def exercise_key(self, key: str, place: int) -> None:
        """Writes a key. Then overwrites it, deletes it, or sets a short or a long expiry, depending on `place`."""
        self.write("first", None, "SET", key, "first")
        self.read(key)
        if place % 4 == 0:
            self.write("second", None, "SET", key, "second")
        elif place % 4 == 1:
            self.write(None, None, "DEL", key)
        elif place % 4 == 2:
            self.write("short", SHORT_MS, "SET", key, "short", "PX", SHORT_MS)
        else:
            self.write("first", LONG_MS, "PEXPIRE", key, LONG_MS)
        self.read(key)

    def write(self, value: str | None, lives_ms: int | None, command: str, key: str, *words: str | int) -> None:
        """Sends a command that gives the key this value and time to live (`None`: it does not expire)."""
        before = self.expected_values.setdefault(key, [ExpectedValue(None)])
        begin = time.time()

        def written() -> ExpectedValue:
            return ExpectedValue(value, None if lives_ms is None else (begin + lives_ms / 1000, time.time() + lives_ms / 1000))

        try:
            reply = self.request(command, key, *words)
        except ErrorReply as error:
            # NOQUORUM: nothing was written, or the write was reverted, so its value must never be read.
            if error.code != "NOQUORUM":
                before.append(written())
        except OSError:
            before.append(written())
        else:
            if command == "PEXPIRE" and reply == 0:
                # The key does not exist. That is an error unless the SET before may have failed.
                if all(known.value for known in before):
                    self.record_error(f"PEXPIRE {key} found nothing, not {before}")
                self.expected_values[key] = [ExpectedValue(None)]
            else:
                self.expected_values[key] = [written()]

    def read(self, key: str) -> None:
        """Reads a key, which must have the last acknowledged value."""
        sent = time.time()
        try:
            value = self.read_back("GET", key)
        except (ErrorReply, OSError):
            return
        expected_values = self.expected_values[key]
        if not any(expected.allows(as_text(value), sent, time.time()) for expected in expected_values):
            self.record_error(f"GET {key} showed {value!r}, not {expected_values}")

    def count(self, key: str) -> None:
        """Increments a counter. No two clients may get the same number."""
        try:
            value = self.request("INCR", key)
        except ErrorReply as error:
            self.indeterminate[key] += error.code != "NOQUORUM"
        except OSError:
            self.indeterminate[key] += 1
        else:
            assert isinstance(value, int)
            self.counted.setdefault(key, []).append(value)


def as_text(value: Reply) -> str | None:
    """A reply to GET, which is never a number."""
    assert not isinstance(value, int | list)
    return value


def wrong_values(port: int, clients: list[StringClient]) -> Iterator[str]:
    """Describes each key for which a node returns a wrong value."""
    connection = Connection(port)
    entries = [(key, expected_values) for client in clients for key, expected_values in client.expected_values.items()]
    for start in range(0, len(entries), KEYS_AT_ONCE):
        part = entries[start : start + KEYS_AT_ONCE]
        sent = time.time()
        values = as_list(connection.ask("MGET", *(key for key, _ in part)))
        for (key, expected_values), value in zip(part, values, strict=True):
            if not any(expected.allows(as_text(value), sent, time.time()) for expected in expected_values):
                yield f"{key} at port {port} is {value!r}, not {expected_values}"
    connection.close()


def miscounted(port: int, clients: list[StringClient]) -> Iterator[str]:
    """Describes each counter that does not match its INCRs."""
    connection = Connection(port)
    for key in (f"count:{number}" for number in range(COUNTERS)):
        numbers = [value for client in clients for value in client.counted.get(key, [])]
        indeterminate = sum(client.indeterminate[key] for client in clients)
        value = int(as_text(connection.ask("GET", key)) or 0)
        if len(set(numbers)) != len(numbers):
            yield f"{key}: two clients were told the same of {len(numbers)} numbers"
        if not len(numbers) <= value <= len(numbers) + indeterminate:
            yield f"{key} at port {port} is {value} after {len(numbers)} INCRs, and perhaps {indeterminate} more"
    connection.close()
