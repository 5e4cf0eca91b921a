"""The measurements of scripts/capacity.sh. A cluster is full when its busiest node is, so they compare that node's processor time
with Valkey's. Both get the same load, step by step in turn, so that changes of the machine's speed cancel out."""

import argparse
import datetime
import os
import random
import signal
import statistics
import sys
import time
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from measure import line_chart
from measure.basics import VALUE_BYTES, ask, machine, redis_version
from measure.results import markdown_table, publish, spread
from measure.servers import Redis, Ringkv, Server, Servers, wait_for_hints
from measure.slowed_clock import SlowedClock
from measure.steps import CLIENTS_PER_NODE, QUEUES_PER_NODE, VALUE, Queues, Requests, Step, cpu_seconds, fill, steps

RUNS = 3
VALKEY = Redis(is_valkey=True)
VALKEY_CLUSTER = Redis(primaries=3, replicas=2, is_valkey=True)
# By its slowed clock, the busiest node is so busy. With 1, a short run would miss its periodic work.
BUSY_SHARE = 1 / 3
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 600) end return n"


class Clients(Enum):
    PLAIN = "at any node"
    SLOTS = "know the slots"
    RULES = "follow a rule"


@dataclass(frozen=True)
class Row:
    title: str
    load: Requests | Queues
    clients: Clients = Clients.PLAIN
    read_quorum: int = 1


SINGLE_KEYS = {
    "GET": Requests(lambda keys: [("GET", *keys)], lines=2),
    "SET": Requests(lambda keys: [("SET", *keys, VALUE)], lines=1, prefix="s"),
    "a short script": Requests(lambda keys: [("EVAL", LIMITER, 1, *keys)], lines=1, prefix="r"),
}
MGET = Requests(lambda keys: [("MGET", *keys)], lines=201, keys=100)
PLOTTED = [
    *(Row(title, load, clients) for title, load in SINGLE_KEYS.items() for clients in (Clients.PLAIN, Clients.SLOTS)),
    Row("BullMQ", Queues("q%d")),
    Row("BullMQ", Queues("{q%d}"), Clients.SLOTS),
    Row("BullMQ", Queues("r%d", has_rules=True), Clients.RULES),
]
ROWS = [
    *PLOTTED,
    Row("MSET of 10", Requests(lambda keys: [("MSET", *(word for key in keys for word in (key, VALUE)))], lines=1, keys=10, prefix="m")),
    Row("MGET of 100", MGET),
    Row("MGET of 100, R = 2", MGET, read_quorum=2),
]

# The ratios of each row, by the nodes of ringkv, and for the Valkey Cluster.
Runs = dict[Row, dict[int | Redis, list[float]]]


def capacity(ours: tuple[Server, Step], theirs: tuple[Server, Step], clock: SlowedClock, seconds: float) -> float:
    """One run: Valkey's processor time for an operation, divided by that of the busiest node."""
    (cluster, step), (valkey, valkey_step) = ours, theirs
    before, began = cpu_seconds(cluster), time.monotonic()
    count, valkey_count, valkey_seconds, busiest = 0, 0, 0.0, 0.0
    while time.monotonic() < began + seconds:
        count += step()
        valkey_seconds -= cpu_seconds(valkey)[0]
        valkey_count += valkey_step()
        valkey_seconds += cpu_seconds(valkey)[0]
        busiest = max(after - earlier for earlier, after in zip(before, cpu_seconds(cluster), strict=True))
        clock.set_rate(busiest / (time.monotonic() - began) / BUSY_SHARE)
    return (valkey_seconds / valkey_count) / (busiest / count)


def prepare(server: Server) -> None:
    fill(server)
    if server.is_ringkv:
        wait_for_hints(server)
    else:
        for port in server.ports:
            ask(port, "CONFIG", "SET", "hz", 1)


def cluster_for(row: Row, nodes: int) -> Ringkv:
    copies = min(nodes, 3)
    return Ringkv(nodes, copies, copies // 2 + 1, min(row.read_quorum, copies))


def measure(servers: Servers, clock: SlowedClock, row: Row, kind: Ringkv | Redis, arguments: argparse.Namespace) -> list[float]:
    if kind not in servers.running:
        # Both begin with the same keys.
        servers.stop_all_except()
        prepare(servers.get(kind))
        prepare(servers.get(VALKEY))
    cluster, valkey, at_keys = servers.get(kind), servers.get(VALKEY), row.clients != Clients.PLAIN
    with steps(cluster, row.load, at_keys, arguments.bullmq) as ours, steps(valkey, row.load, at_keys, arguments.bullmq) as theirs:
        try:
            _warm_up, *ratios = (capacity((cluster, ours), (valkey, theirs), clock, arguments.seconds) for _ in range(1 + RUNS))
        finally:
            clock.set_rate(1)
    print(f"{cluster.name}: {row.title}, clients {row.clients.value}: {spread(ratios)}", flush=True)
    return ratios


def plot(labels: dict[int, str], runs: Runs) -> str:
    series = []
    for row in PLOTTED:
        ratios = {nodes: statistics.median(runs[row][nodes]) for nodes in labels}
        series.append(line_chart.Series(f"{row.title}, clients {row.clients.value}", row.title, ratios, row.clients == Clients.PLAIN))
        if VALKEY_CLUSTER in runs[row] and VALKEY_CLUSTER.processes in labels:
            ratios = {VALKEY_CLUSTER.processes: statistics.median(runs[row][VALKEY_CLUSTER])}
            series.append(line_chart.Series(f"□ {row.title}, Valkey Cluster", row.title, ratios))
    subtitle = "1 is one Valkey. Derived from the processor time of the busiest node, on one machine."
    return line_chart.draw("Capacity by nodes", subtitle, labels, series)


def document(arguments: argparse.Namespace, labels: dict[int, str], runs: Runs) -> str:
    columns: list[int | Redis] = [*labels, VALKEY_CLUSTER]
    table = markdown_table(
        ["load", "clients", *labels.values(), "Valkey Cluster of 9"],
        [[row.title, row.clients.value, *(spread(runs[row][column]) if column in runs[row] else "" for column in columns)] for row in ROWS],
    )
    return f"""# Capacity by nodes

Written by `scripts/capacity.sh`. *Capacity* is one Valkey's processor time for an operation, divided by that of the busiest node. So 2 means
that the cluster could do twice as much as one Valkey, if each of its nodes had one core. **It is derived from processor time on one machine, and is no measured rate.**

* Machine: {machine()}. All processes share one core and its caches, and do not preempt each other. One worker thread per node.
* valkey-server {redis_version(arguments.valkey)}, without replicas. ringkv has N = 3, W = 2 and R = 1 unless a row says otherwise. Neither has a disk.
* The Valkey Cluster has three primaries with two replicas each. It replies before a replica has a write, and only its primaries serve reads.
* A node gets only a part of the core, so its clock is slowed until the busiest node works a third of its time. Valkey has `hz 1`, and anti-entropy is put off.
* The load grows with the cluster. Each node or primary has {CLIENTS_PER_NODE} clients, which send one request at a time, and there are {QUEUES_PER_NODE} queues for each server, but at least six.
  Values have {VALUE_BYTES} bytes, and jobs 200.
* Clients that *know the slots* use the first replica of each key, and their queues have hash tags in their names.
  Those that *follow a rule* are plain clients: each queue has [a rule](../docs/growing.md), and its clients use the node that its Sentinel name leads to.
* Medians of {RUNS} runs of {arguments.seconds} s; in brackets the smallest and the largest ratio.
* {datetime.date.today().isoformat()}

{table}
"""


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--directory", "--valkey", "--bullmq", "--out"):
        parser.add_argument(name, type=Path, required=True)
    parser.add_argument("--nodes", type=lambda text: sorted({*map(int, text.split(","))}), required=True)
    parser.add_argument("--seconds", type=int, required=True)
    arguments = parser.parse_args()

    random.seed(1)
    core = max(os.sched_getaffinity(0))
    os.sched_setaffinity(0, {core})
    os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    runs: Runs = {row: {} for row in ROWS}
    clock = SlowedClock(arguments.directory)
    with Servers(arguments.directory, core, threads=1, valkey=arguments.valkey) as servers:
        servers.environment = clock.environment | {"RINGKV_ANTI_ENTROPY_INTERVAL_MS": "3600000"}
        for row in (row for row in ROWS if row.clients == Clients.SLOTS):
            runs[row][VALKEY_CLUSTER] = measure(servers, clock, row, VALKEY_CLUSTER, arguments)
        for nodes in arguments.nodes:
            for row in ROWS:
                runs[row][nodes] = measure(servers, clock, row, cluster_for(row, nodes), arguments)
    labels = {nodes: "1 node" if nodes == 1 else f"{nodes} nodes" for nodes in arguments.nodes}
    publish(document(arguments, labels, runs), arguments.out)
    arguments.out.with_suffix(".svg").write_text(plot(labels, runs))


if __name__ == "__main__":
    main()
