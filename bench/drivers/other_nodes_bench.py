"""Measures what the clients of the other nodes notice when one node fails and returns, for scripts/failover_bench.sh.

Prints a section of Markdown, and appends it to a file. Exits with 1 if a request got an error or a counter is wrong.
"""

import argparse
import itertools
import signal
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from failover_bench import spread
from measure.basics import ask
from measure.faults import Fault, Node, failed, nodes_of, wait_until_whole
from measure.pipeline import Command, Connection, multi
from measure.results import markdown_table
from measure.servers import Ringkv, Servers

CLUSTER_SIZES = (3, 5)
ROUND_TRIP_US = 1000
CLIENTS_PER_REQUEST = 2
PAUSE_SECONDS = 0.002
SECONDS_BEFORE = 1
FAULT_SECONDS = 2.5
SECONDS_AFTER = 1.5

ADD_JOB = """
local id = redis.call('INCR', KEYS[1])
redis.call('SET', 'job:' .. id % 500, id)
redis.call('LPUSH', KEYS[2], id)
redis.call('RPOP', KEYS[2])
"""
# Each of these raises the counter that has its name.
UPDATES: dict[str, list[Command]] = {
    "incr": [("INCR", "incr")],
    "multi": multi(("INCR", "multi"), ("SADD", "queues", "mail")),
    "script": [("EVAL", ADD_JOB, 2, "script", "waiting")],
}
REQUESTS: dict[str, list[Command]] = {**UPDATES, "set": [("SET", "shared", "value")], "get": [("GET", "shared")]}
HEADINGS = ["cluster and fault", "successes", "errors", "faults with an error", "counters off by", "longest wait, s"]


@dataclass
class Seen:
    """What some clients have seen."""

    # By request, and by request and error code.
    successes: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    longest_wait: float = 0

    def __add__(self, other: "Seen") -> "Seen":
        return Seen(self.successes + other.successes, self.errors + other.errors, max(self.longest_wait, other.longest_wait))


@dataclass(frozen=True)
class Row:
    """One kind of fault, at each node of a cluster in turn."""

    title: str
    faults: list[Seen]
    counters: dict[str, int]

    def total(self) -> Seen:
        """The sum over the faults."""
        return sum(self.faults, Seen())

    def miscounted(self) -> int:
        """By how much the counters differ from their acknowledged increments."""
        return sum(abs(value - self.total().successes[name]) for name, value in self.counters.items())

    def cells(self) -> list[str]:
        """The texts below `HEADINGS`."""
        total = self.total()
        noticed = sum(bool(seen.errors) for seen in self.faults)
        return [
            self.title, str(total.successes.total()), str(total.errors.total()), f"{noticed} of {len(self.faults)}",
            str(self.miscounted()), spread([seen.longest_wait for seen in self.faults], 2),
        ]


def repeat(port: int, request: str, end: threading.Event) -> Seen:
    """One client. If its connection is lost, the exception ends the benchmark."""
    seen = Seen()
    with closing(Connection(port)) as connection:
        while not end.wait(PAUSE_SECONDS):
            began = time.monotonic()
            connection.send(REQUESTS[request])
            if error := connection.receive():
                seen.errors[f"{request}: {error.split()[0]}"] += 1
            else:
                seen.successes[request] += 1
            seen.longest_wait = max(seen.longest_wait, time.monotonic() - began)
    return seen


def fail_and_return(nodes: list[Node], victim: Node, fault: Fault) -> Seen:
    """One fault, with clients at all other nodes."""
    ports = [node.port for node in nodes if node != victim] * CLIENTS_PER_REQUEST
    end = threading.Event()
    with ThreadPoolExecutor(len(ports) * len(REQUESTS)) as threads:
        try:
            clients = [threads.submit(repeat, port, request, end) for port, request in itertools.product(ports, REQUESTS)]
            time.sleep(SECONDS_BEFORE)
            with failed(victim, fault):
                time.sleep(FAULT_SECONDS)
            wait_until_whole(nodes)
            time.sleep(SECONDS_AFTER)
        finally:
            end.set()
    return sum((client.result() for client in clients), Seen())


def measure(servers: Servers, size: int, fault: Fault) -> Row:
    """Measures a row on a new cluster."""
    kind = Ringkv(size, copies=3, write_quorum=2, read_quorum=1, is_unpinned=True, threads=None, round_trip_us=ROUND_TRIP_US, has_disk=True)
    servers.stop_all_except()
    servers.get(kind)
    nodes = nodes_of(servers.clusters[kind])
    faults = [fail_and_return(nodes, victim, fault) for victim in nodes]
    # Unlike GET, an update sees every acknowledged write.
    counters = {name: int(str(ask(nodes[0].port, "INCRBY", name, 0))) for name in UPDATES}
    row = Row(f"{size} nodes, {fault.name.lower()}", faults, counters)
    print(" | ".join(row.cells()), flush=True)
    return row


def section(rows: list[Row]) -> str:
    """The method and the results."""
    errors = "".join(f"\n* {row.title}: {count} times `{what}`" for row in rows for what, count in row.total().errors.most_common())
    return f"""
## What the clients of the other nodes notice

* N=3 W=2 R=1, disks with `appendfsync everysec`, and a round trip of {ROUND_TRIP_US / 1000:g} ms between the nodes.
* Each node in turn is killed (SIGKILL), hangs (SIGSTOP) or is stopped in order (SIGTERM), and returns after {FAULT_SECONDS} s.
* Every other node has {CLIENTS_PER_REQUEST} clients for each of INCR, a transaction of two keys, a script with a computed key, SET and GET.
  All nodes use the same keys. A client pauses for {PAUSE_SECONDS * 1000:g} ms after each reply.
* "Counters off by": the difference between the three counters and their acknowledged increments.
* "Longest wait": the slowest request of each fault, the return included. Median, in brackets smallest and largest.

{markdown_table(HEADINGS, [row.cells() for row in rows])}
{errors}""".rstrip() + "\n"


def main() -> None:
    """Measures all rows."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--directory", type=Path, required=True)
    parser.add_argument("--proxy", type=Path, required=True)
    parser.add_argument("--append-to", type=Path)
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with Servers(arguments.directory, core=0, threads=None, proxy=arguments.proxy) as servers:
        rows = [measure(servers, size, fault) for size in CLUSTER_SIZES for fault in Fault]
    text = section(rows)
    print(text)
    if arguments.append_to:
        with arguments.append_to.open("a") as file:
            file.write(text)
    if any(row.total().errors or row.miscounted() for row in rows):
        sys.exit("clients of healthy nodes got errors, or a counter is wrong")


if __name__ == "__main__":
    main()
