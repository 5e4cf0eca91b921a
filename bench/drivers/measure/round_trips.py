"""Counts the round trips between nodes that a request waits for: its time, on links so slow that nothing else matters."""

import statistics
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext

from measure.pipeline import Command, Connection, multi, spread_connections

ROUND_TRIP_US = 20_000
# How often a request is sent to each node, each time with other keys, and so with other replicas.
TRIES = 6
TWO_KEYS = "local function add(key) return redis.call('INCR', key) end add(KEYS[1]) return add(KEYS[2])"
COMPUTED_KEY = "local id = redis.call('INCR', KEYS[1]) redis.call('HSET', KEYS[1] .. ':' .. id, 'a', 1) return id"
BUSY_TITLE = "GET of a key that scripts write all the time"
BUSY_KEYS = ("{busy}a", "{busy}b")

# Makes the commands of a request from a prefix for its keys.
Request = Callable[[str], list[Command]]


def enqueue(key: str) -> list[Command]:
    """A transaction of two keys in different slots."""
    return multi(("SADD", f"{key}a", "queue"), ("LPUSH", f"{key}b", "job"))


def pairs(pair: Callable[[int], list[Command]]) -> list[Command]:
    """A pipeline of ten pairs of commands."""
    return [command for number in range(10) for command in pair(number)]


REQUESTS: dict[str, Request] = {
    "SET": lambda key: [("SET", key, "v")],
    "GET of a missing key": lambda key: [("GET", key)],
    BUSY_TITLE: lambda _: [("GET", BUSY_KEYS[0])],
    "MGET of ten missing keys": lambda key: [("MGET", *(f"{key}{number}" for number in range(10)))],
    "MSET of two keys": lambda key: [("MSET", f"{key}a", 1, f"{key}b", 1)],
    "INCR": lambda key: [("INCR", key)],
    "LPUSH": lambda key: [("LPUSH", key, "v")],
    "MULTI, one key": lambda key: multi(("INCR", key), ("EXPIRE", key, 99)),
    "MULTI, two keys of a slot": lambda key: multi(("INCR", f"{{{key}}}a"), ("INCR", f"{{{key}}}b")),
    "MULTI, two keys": enqueue,
    "MULTI, only reads": lambda key: multi(("GET", f"{key}a"), ("GET", f"{key}b")),
    "script, one key": lambda key: [("EVAL", "return redis.call('INCR', KEYS[1])", 1, key)],
    "script, two keys": lambda key: [("EVAL", TWO_KEYS, 2, f"{key}a", f"{key}b")],
    "script, a computed key": lambda key: [("EVAL", COMPUTED_KEY, 1, key)],
    "pipeline of 20 INCRs": lambda key: [("INCR", f"{key}{number}") for number in range(20)],
    "pipeline of 10 times SET and EXPIRE": lambda key: pairs(lambda n: [("SET", f"{key}{n}", 1), ("EXPIRE", f"{key}{n}", 99)]),
    "pipeline of 10 times HSET and HGET, one key": lambda key: pairs(lambda n: [("HSET", key, n, 1), ("HGET", key, n)]),
    "pipeline of 20 MULTIs, two keys": lambda key: enqueue(key) * 20,
    "pipeline of 20 scripts, a computed key": lambda key: [("EVAL", COMPUTED_KEY, 1, key)] * 20,
}


@contextmanager
def busy_writers(ports: Sequence[int]) -> Iterator[None]:
    """Meanwhile two clients of each node write `BUSY_KEYS` by scripts."""
    is_over = threading.Event()

    def write(connection: Connection) -> None:
        while not is_over.is_set():
            connection.run([("EVAL", TWO_KEYS, 2, *BUSY_KEYS)])

    with spread_connections(ports, 2 * len(ports)) as connections, ThreadPoolExecutor(len(connections)) as pool:
        writers = [pool.submit(write, connection) for connection in connections]
        try:
            # By then the keys have one proposer.
            time.sleep(25 * ROUND_TRIP_US / 1e6)
            yield
        finally:
            is_over.set()
        for writer in writers:
            writer.result()


def count_round_trips(title: str, ports: Sequence[int]) -> tuple[float, float]:
    """The mean and the maximum for one of `REQUESTS`, at a cluster whose links have a round trip of `ROUND_TRIP_US`."""
    counts = []
    with spread_connections(ports, len(ports)) as connections, busy_writers(ports) if title == BUSY_TITLE else nullcontext():
        for number, connection in enumerate(connections * TRIES):
            commands = REQUESTS[title](f"{title}:{number}:")
            began = time.perf_counter()
            connection.run(commands)
            counts.append((time.perf_counter() - began) * 1e6 / ROUND_TRIP_US)
    return statistics.mean(counts), max(counts)
