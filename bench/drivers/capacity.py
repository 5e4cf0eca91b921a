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
from pathlib import Path

from measure import line_chart
from measure.basics import VALUE_BYTES, machine, redis_version
from measure.results import markdown_table, publish, spread
from measure.servers import Redis, Ringkv, Server, Servers, wait_for_hints
from measure.steps import CLIENTS_PER_NODE, VALUE, Queues, Requests, Step, cpu_seconds, fill, steps

RUNS = 3
VALKEY = Redis(is_valkey=True)
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 600) end return n"


@dataclass(frozen=True)
class Row:
    title: str
    load: Requests | Queues
    read_quorum: int = 1


MGET = Requests(lambda keys: [("MGET", *keys)], lines=201, keys=100)
ROWS = [
    Row("GET", Requests(lambda keys: [("GET", *keys)], lines=2)),
    Row("SET", Requests(lambda keys: [("SET", *keys, VALUE)], lines=1, prefix="s")),
    Row("rate limiter, a script", Requests(lambda keys: [("EVAL", LIMITER, 1, *keys)], lines=1, prefix="r")),
    Row("MGET of 100", MGET),
    Row("MSET of 10", Requests(lambda keys: [("MSET", *(word for key in keys for word in (key, VALUE)))], lines=1, keys=10, prefix="m")),
    Row("16 BullMQ queues", Queues("q%d")),
    Row("16 BullMQ queues with hash tags", Queues("{q%d}")),
    Row("MGET of 100, R = 2", MGET, read_quorum=2),
]


def capacity(ours: tuple[Server, Step], theirs: tuple[Server, Step], seconds: float) -> float:
    """One run: Valkey's processor time for an operation, divided by that of the busiest node."""
    (cluster, step), (valkey, valkey_step) = ours, theirs
    before, end = cpu_seconds(cluster), time.monotonic() + seconds
    count, valkey_count, valkey_seconds = 0, 0, 0.0
    while time.monotonic() < end:
        count += step()
        [began] = cpu_seconds(valkey)
        valkey_count += valkey_step()
        valkey_seconds += cpu_seconds(valkey)[0] - began
    busiest = max(after - earlier for earlier, after in zip(before, cpu_seconds(cluster), strict=True))
    return (valkey_seconds / valkey_count) / (busiest / count)


def measure(servers: Servers, row: Row, nodes: int, arguments: argparse.Namespace) -> list[float]:
    copies = min(nodes, 3)
    kind = Ringkv(nodes, copies, copies // 2 + 1, min(row.read_quorum, copies))
    if kind not in servers.running:
        # Both begin with the same keys.
        servers.stop_all_except()
        fill(servers.get(kind))
        fill(servers.get(VALKEY))
        wait_for_hints(servers.get(kind))
    cluster, valkey = servers.get(kind), servers.get(VALKEY)
    with steps(cluster, row.load, arguments.bullmq) as ours, steps(valkey, row.load, arguments.bullmq) as theirs:
        capacity((cluster, ours), (valkey, theirs), arguments.seconds / 2)
        return [capacity((cluster, ours), (valkey, theirs), arguments.seconds) for _ in range(RUNS)]


def document(arguments: argparse.Namespace, headings: list[str], runs: dict[str, list[list[float]]]) -> str:
    table = markdown_table(["load", *headings], [[title, *map(spread, cells)] for title, cells in runs.items()])
    return f"""# Capacity by nodes

Written by `scripts/capacity.sh`. *Capacity* is one Valkey's processor time for an operation, divided by that of the busiest node. So 2 means
that the cluster could do twice as much as one Valkey, if each of its nodes had one core. **It is derived from processor time on one machine, and is no measured rate.**

* Machine: {machine()}. All processes share one core and its caches, and do not preempt each other. One worker thread per node.
* valkey-server {redis_version(arguments.valkey)}, without replicas. ringkv has N = 3, W = 2 and R = 1 unless a row says otherwise. Neither has a disk.
* Anti-entropy is put off, since it goes by the clock and not by the load.
* Each node has {CLIENTS_PER_NODE} clients, which know no slots and send one request at a time. Values have {VALUE_BYTES} bytes, and jobs 200.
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
    os.environ["RINGKV_ANTI_ENTROPY_INTERVAL_MS"] = "3600000"
    runs: dict[str, list[list[float]]] = {row.title: [] for row in ROWS}
    with Servers(arguments.directory, core, threads=1, valkey=arguments.valkey) as servers:
        for nodes in arguments.nodes:
            for row in ROWS:
                runs[row.title].append(measure(servers, row, nodes, arguments))
                print(f"{row.title}, nodes = {nodes}: {spread(runs[row.title][-1])}", flush=True)
    labels = {nodes: "1 node" if nodes == 1 else f"{nodes} nodes" for nodes in arguments.nodes}
    publish(document(arguments, list(labels.values()), runs), arguments.out)
    medians = {title: [statistics.median(cell) for cell in cells] for title, cells in runs.items()}
    subtitle = "1 is one Valkey. Derived from the processor time of the busiest node, on one machine."
    arguments.out.with_suffix(".svg").write_text(line_chart.draw("Capacity by nodes", subtitle, labels, medians))


if __name__ == "__main__":
    main()
