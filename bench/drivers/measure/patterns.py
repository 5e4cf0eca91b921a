"""What libraries for caches, sessions, rate limits and job queues send, and how many of these operations a server does per second."""

import math
import random
import selectors
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import product

from measure.pipeline import REPLY_SECONDS_MAX, Command, Connection, multi, spread_connections
from measure.servers import Server

CONNECTIONS = 24
BODY = "x" * 200
SLIDING_WINDOW = (
    "redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, ARGV[1] - 1000) if redis.call('ZCARD', KEYS[1]) >= 100 then return 0 end "
    "redis.call('ZADD', KEYS[1], ARGV[1], ARGV[2]) redis.call('PEXPIRE', KEYS[1], 1000) return 1"
)
ADD_JOB = (
    "local id = redis.call('INCR', KEYS[1]) redis.call('HSET', 'job:' .. id, 'data', ARGV[1]) redis.call('LPUSH', KEYS[2], id) "
    "redis.call('XADD', KEYS[3], 'MAXLEN', '~', 1000, '*', 'id', id) return id"
)


@dataclass(frozen=True)
class Cost:
    """The microseconds of one operation."""

    # Those of all the server's processes together.
    processor_time: float
    # Two percentiles of the client's wait.
    p50: float
    p99: float


@dataclass(frozen=True)
class Rate:
    """The result of a run."""

    # Operations that failed are not counted.
    per_second: float
    # How many operations failed, by the text of their error.
    errors: Counter[str]
    cost: Cost | None = None


@dataclass(frozen=True)
class Step:
    """Commands that are sent in one piece."""

    commands: Callable[[], list[Command]]
    writes: bool

    def ending_with(self, wait: list[Command]) -> Callable[[], list[Command]]:
        """What makes its commands, with `wait` after them if they write."""
        return (lambda: self.commands() + wait) if self.writes else self.commands


@dataclass(frozen=True)
class Pattern:
    """One operation of an application."""

    title: str
    # Makes the commands of one operation, which are sent in one piece.
    operation: Callable[[], list[Command]]
    # What the server holds when a run begins.
    setup: Sequence[Command] = ()
    # What it holds besides for each second of the run.
    supply: Sequence[Command] = ()
    # The steps that precede `operation`. Each waits for the replies to the one before.
    first_steps: Sequence[Step] = ()
    connections: int = CONNECTIONS


def below(end: int = 100_000) -> int:
    """A random number."""
    return random.randrange(end)


def touch_session(key: str) -> list[Command]:
    """What a web framework does for each request."""
    return [("HSET", key, "seen", below()), ("EXPIRE", key, 900), ("HGETALL", key)]


def count_request(key: str) -> list[Command]:
    """A rate limiter with a fixed window."""
    return multi(("INCR", key), ("EXPIRE", key, 60))


PATTERNS = (
    Pattern("cache: GET, SET EX", lambda: [("GET", f"c:{below()}"), ("SET", f"c:{below()}", BODY, "EX", 900)]),
    Pattern("session: HSET, EXPIRE, HGETALL", lambda: touch_session(f"s:{below()}")),
    Pattern("counter: INCR, many keys", lambda: [("INCR", f"n:{below()}")]),
    Pattern("counter: INCR, one hot key", lambda: [("INCR", "visits")]),
    Pattern("limiter: MULTI INCR EXPIRE", lambda: count_request(f"r:{below(1000)}")),
    Pattern("limiter: script, one hot key", lambda: [("EVAL", SLIDING_WINDOW, 1, "window", int(time.time() * 1000), below(10**9))]),
    Pattern("enqueue: MULTI SADD LPUSH", lambda: multi(("SADD", "queues", "default"), ("LPUSH", "queue:default", BODY))),
    Pattern("enqueue: script, computed key", lambda: [("EVAL", ADD_JOB, 3, "id", "wait", "events", BODY)]),
    Pattern(
        "queue of 20,000: LPUSH, LMOVE, LREM",
        lambda: [("LPUSH", "jobs", BODY), ("LMOVE", "jobs", "busy", "RIGHT", "LEFT"), ("LREM", "busy", 1, BODY)],
        setup=[("LPUSH", "jobs", *[BODY] * 1000)] * 20,
    ),
    Pattern(
        "three consumers, one job at a time",
        lambda: multi(("LREM", "active", 1, "job"), ("ZADD", "completed", below(), below()), ("PUBLISH", "completed", "job")),
        setup=[("HSET", f"job:{number}", "data", BODY) for number in range(1000)],
        supply=[("LPUSH", "waiting", *["job"] * 1000)] * 100,
        first_steps=[
            Step(lambda: [("BRPOPLPUSH", "waiting", "active", 0)], writes=True),
            Step(lambda: [("HGET", f"job:{below(1000)}", "data")], writes=False),
        ],
        connections=3,
    ),
    Pattern(
        "stream: XADD, XREADGROUP",
        lambda: [("XADD", "log", "*", "a", BODY), ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "log", ">")],
        setup=[("XGROUP", "CREATE", "log", "g", "$", "MKSTREAM")],
    ),
    Pattern("stream: XADD MAXLEN ~ 1000", lambda: [("XADD", "events", "MAXLEN", "~", 1000, "*", "event", "added", "id", below())]),
    Pattern("ranking: ZINCRBY, ZREVRANK", lambda: [("ZINCRBY", "board", 1, below()), ("ZREVRANK", "board", below())]),
    Pattern("bitmap of 12 MB: SETBIT", lambda: [("SETBIT", "seen", below(10**8), 1)], setup=[("SETBIT", "seen", 10**8, 1)]),
    Pattern(
        "visitors: PFADD, PFCOUNT",
        lambda: [("PFADD", "visitors", below(10**9)), ("PFCOUNT", "visitors")],
        setup=[("PFADD", "visitors", *range(20_000))],
    ),
)


def measure_pattern(pattern: Pattern, server: Server, ports: Sequence[int], seconds: float, wait: int | None) -> Rate:
    """Empties the server. Then each connection begins its next operation as soon as it has the replies to the last one.

    With `wait`, each step that writes ends with a WAIT for so many replicas."""
    ending: list[Command] = [("WAIT", wait, 0)] if wait else []
    steps = [step.ending_with(ending) for step in (*pattern.first_steps, Step(pattern.operation, writes=True))]
    errors = Counter[str]()
    with spread_connections(ports, pattern.connections) as connections:
        connections[0].run([("FLUSHALL",), *pattern.setup, *[*pattern.supply] * math.ceil(seconds), *ending])
        # The first operations are not measured: they may wait for the setup to reach all replicas.
        for connection, step in product(connections, steps):
            connection.send(step())
            if error := connection.receive():
                errors[error] += 1
        cpu_before = server.cpu_seconds()
        began = time.monotonic()
        waits = sorted(repeat(steps, connections, began + seconds, errors))
        per_second = len(waits) / (time.monotonic() - began)
    if not waits:
        return Rate(per_second, errors)
    processor_time = (server.cpu_seconds() - cpu_before) / len(waits)
    return Rate(per_second, errors, Cost(1e6 * processor_time, 1e6 * waits[len(waits) // 2], 1e6 * waits[len(waits) * 99 // 100]))


def repeat(steps: Sequence[Callable[[], list[Command]]], connections: list[Connection], until: float, errors: Counter[str]) -> list[float]:
    """Begins operations until that time. Returns the seconds of each one that has succeeded, and counts the others in `errors`."""
    waits = []
    positions = dict.fromkeys(connections, 0)
    sent_at = {}
    with selectors.DefaultSelector() as busy:
        for connection in connections:
            busy.register(connection.socket, selectors.EVENT_READ, connection)
            sent_at[connection] = time.monotonic()
            connection.send(steps[0]())
        while busy.get_map():
            for connection in answered(busy):
                error = connection.receive()
                now = time.monotonic()
                position = 0 if error else (positions[connection] + 1) % len(steps)
                positions[connection] = position
                if error:
                    errors[error] += 1
                elif position == 0:
                    waits.append(now - sent_at[connection])
                if position == 0:
                    sent_at[connection] = now
                if position or now < until:
                    connection.send(steps[position]())
                else:
                    busy.unregister(connection.socket)
    return waits


def answered(busy: selectors.BaseSelector) -> list[Connection]:
    """Waits for connections on which replies have begun to arrive."""
    events = busy.select(REPLY_SECONDS_MAX)
    if not events:
        raise TimeoutError(f"no reply within {REPLY_SECONDS_MAX} s")
    return [key.data for key, _ in events]
