"""GET and SET from the load generator: how many a server does per second, and the memory that their keys take."""

import json
import statistics
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from measure.basics import CLIENTS, VALUE_BYTES
from measure.load import RUN_SECONDS_MAX, Load, LoadGenerator
from measure.patterns import Rate
from measure.servers import Redis, Ringkv, Server, Servers

KEYS = 100_000
MEMORY_KEYS = 5_000_000
# By title: the command, and how many of it a client sends in one piece.
PLAIN_COMMANDS = {"GET": ("get", 1), "SET": ("set", 1), "GET, 16 per pipeline": ("get", 16), "SET, 16 per pipeline": ("set", 16)}


def fill(generator: Path, server: Server, keys: int) -> None:
    """Writes each key once, and waits until all replicas have them."""
    LoadGenerator(generator, core=None, seconds=0).fill(server, Load("set", 1, keys), [])


def measure_plain(generator: Path, title: str, server: Server, at: Sequence[int], seconds: float, wait: int | None) -> Rate:
    """Runs one of `PLAIN_COMMANDS` at these ports. With `wait`, each pipeline ends with a WAIT for so many replicas."""
    name, pipeline = PLAIN_COMMANDS[title]
    if name == "get":
        fill(generator, server, KEYS)
    ports = ",".join(map(str, at))
    options = {"ports": ports, "clients": CLIENTS, "keys": KEYS, "value-bytes": VALUE_BYTES, "pipeline": pipeline, "seconds": seconds}
    command = [str(generator), name, *(f"--{option}={value}" for option, value in options.items()), *([f"--wait={wait}"] if wait else [])]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, timeout=RUN_SECONDS_MAX, check=False)
    if done.returncode != 0:
        sys.exit(f"{title} has failed at {server.name}, see above")
    seen = json.loads(done.stdout)
    errors = +Counter({seen.get("error", ""): seen["errors"], "a key that was written was not found": seen["missing"]})
    return Rate((seen["requests"] - errors.total()) / seen["seconds"], errors)


def compare_processor_time(generator: Path, title: str, servers: tuple[Server, Server], seconds: float, turns: int) -> list[str]:
    """The microseconds that two servers take for one of `PLAIN_COMMANDS`, and the ratio of the second to the first."""
    load = Load(*PLAIN_COMMANDS[title], KEYS, at_all_nodes=True)
    for server in servers:
        fill(generator, server, KEYS)
    runner = LoadGenerator(generator, core=None, seconds=seconds)
    times = [[runner.run(server, load, []).cpu_us for server in servers] for _ in range(turns)]
    columns = zip(*((first, second, second / first) for first, second in times), strict=True)
    return [f"{statistics.median(column):.2f}" for column in columns]


def measure_memory(generator: Path, servers: Servers, kind: Redis | Ringkv) -> float:
    """The bytes by which a new server grows per key. Stops all other servers."""
    servers.stop_all_except()
    server = servers.get(kind)
    empty = server.resident_bytes()
    fill(generator, server, MEMORY_KEYS)
    return (server.resident_bytes() - empty) / MEMORY_KEYS
