"""The measurements of scripts/search_bench.sh with generated data: what an index costs, and how costs grow with sizes."""

import argparse
import datetime
import os
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import hnswlib  # type: ignore[import-untyped]
import numpy  # type: ignore[import-not-found]
from measure.basics import machine
from measure.results import markdown_table, publish, short
from measure.servers import Ringkv, Server, Servers
from search_bench import (
    DIMENSIONS,
    NEIGHBOURS,
    PIPELINE,
    QUERIES,
    RUNS,
    SCALE_HEADING,
    Client,
    Vectors,
    documents,
    measure,
    parts_of,
    started,
)

DOCUMENTS = 100_000
INDEXES = 1000
MILLION_DIMENSIONS = 128
ONE_NODE = Ringkv(1, 1, 1, 1)
THREE_NODES = Ringkv(3, 3, 2, 1)


def generated(count: int, dimensions: int) -> Vectors:
    """Vectors of the length 1 around 1,000 centers in a space of 32 dimensions, with some noise in all others."""
    rng = numpy.random.default_rng(1)
    points = rng.normal(size=(1000, 32))[rng.integers(1000, size=count)] + rng.normal(size=(count, 32))
    vectors = points @ rng.normal(size=(32, dimensions)) + rng.normal(size=(count, dimensions))
    return (vectors / numpy.linalg.norm(vectors, axis=1, keepdims=True)).astype("<f4")


def fresh(servers: Servers, kind: Ringkv) -> Client:
    servers.stop_all_except()
    return Client(servers.get(kind))


def cost(client: Client, action: Callable[[], object], times: int) -> float:
    """The microseconds that all nodes take for an action."""
    runs = []
    for _ in range(RUNS):
        began = client.seconds()
        for _ in range(times):
            action()
        runs.append(1e6 * (client.seconds() - began) / times)
    return statistics.median(runs)


def ratio_row(title: str, one: float, other: float, unit: str = "µs") -> list[str]:
    return [title, f"{short(one)} {unit}", f"{short(other)} {unit}", short(one / other)]


def cost_of_writes(servers: Servers, kind: Ringkv, stored: Vectors, has_index: bool) -> tuple[float, float]:
    """The microseconds and the bytes that a document takes in all nodes of a new cluster, until each has indexed it."""
    servers.stop_all_except()
    server, commands = servers.get(kind), documents(stored)
    client = Client(server)
    if has_index:
        client.create("HNSW")
    seconds, memory = client.seconds(), server.resident_bytes()
    client.send(commands)
    for port in server.ports if has_index else ():
        Client(Server("", (port,), (), is_ringkv=True)).count()
    return 1e6 * (client.seconds() - seconds) / len(stored), (server.resident_bytes() - memory) / len(stored)


def index_rows(servers: Servers, stored: Vectors) -> list[list[str]]:
    """What an index adds to writes and to memory, and a search beside a read."""
    def row(title: str, unit: str, with_index: Sequence[float], without: Sequence[float]) -> list[str]:
        return ratio_row(title, statistics.median(with_index), statistics.median(without), unit)

    rows = []
    for kind, name in (Ringkv(1, 1, 1, 1), "one node"), (Ringkv(3, 3, 2, 2), "three nodes"):
        runs = [[cost_of_writes(servers, kind, stored, has_index) for has_index in (False, True)] for _ in range(RUNS)]
        for position, title, unit in (0, "HSET until it is indexed", "µs"), (1, "memory of a document", "bytes"):
            rows.append(row(f"{title}, {name}", unit, [run[1][position] for run in runs], [run[0][position] for run in runs]))
    client = Client(servers.get(kind))
    client.ask("HSET", 7, "tag", "single")

    def microseconds(*command: object) -> float:
        began = client.seconds()
        for _ in range(10 * QUERIES):
            client.ask(*command)
        return 1e6 * (client.seconds() - began) / (10 * QUERIES)

    times = [(microseconds("FT.SEARCH", "docs", "@tag:{single}", "RETURN", 1, "row"), microseconds("HGET", 7, "row")) for _ in range(RUNS)]
    return [*rows, row("a search by a tag with one hit, beside HGET with R = 2, three nodes", "µs", *zip(*times, strict=True))]


def page_rows(client: Client) -> list[list[str]]:
    orders = {"unsorted": [], "by a number": ["SORTBY", "n"], "by a SORTABLE text": ["SORTBY", "t"]}
    client.ask("FT.CREATE", "docs", "SCHEMA", "n", "NUMERIC", "SORTABLE", "t", "TEXT", "SORTABLE")

    def page(order: Sequence[str]) -> float:
        return cost(client, lambda: client.ask("FT.SEARCH", "docs", "*", *order), QUERIES)

    times = []
    for size in DOCUMENTS // 10, DOCUMENTS:
        client.send([("HSET", row, "n", row * 7919 % size, "t", f"name{row * 7907 % size}") for row in range(size)])
        client.count()
        times.append([page(order) for order in orders.values()])
    return [
        ratio_row(f"the first page of {DOCUMENTS:,} documents, {name}; of a tenth", many, few)
        for name, few, many in zip(orders, *times, strict=True)
    ]


def tenant_rows(client: Client) -> list[list[str]]:
    writes = [("SET", f"app:session:{number}", "v") for number in range(10_000)]

    def costs() -> tuple[float, float]:
        write = cost(client, lambda: client.send(writes), 5) / len(writes)
        time.sleep(5)
        return write, cost(client, lambda: time.sleep(1), 4)

    before = costs()
    client.send([("FT.CREATE", f"i{tenant}", "PREFIX", 1, f"app:t{tenant}:", "SCHEMA", "t", "TEXT") for tenant in range(INDEXES)])
    time.sleep(5)
    titles = "an unrelated SET in a pipeline", "an idle second"
    return [
        ratio_row(f"{title}, three nodes with {INDEXES:,} indexes; with none", one, other)
        for title, one, other in zip(titles, costs(), before, strict=True)
    ]


def tenant_restart_row(directory: Path) -> list[str]:
    seconds = []
    for prefixes in [f"t{tenant}:" for tenant in range(INDEXES)], ["t"]:
        command = [os.environ["RINGKV_BIN"], "--threads", "1", "--appendfsync", "everysec", "--dir", tempfile.mkdtemp(dir=directory)]
        with started(command, ["PING"]) as client:
            client.send([("FT.CREATE", prefix, "PREFIX", 1, prefix, "SCHEMA", "t", "TEXT") for prefix in prefixes])
            client.send([("HSET", f"t{row % INDEXES}:{row}", "t", f"name{row}") for row in range(DOCUMENTS)])
            client.ask("SAVE")
        with started(command, ["DBSIZE"]) as client:
            if sum(client.ask("FT.SEARCH", prefix, "*", "LIMIT", 0, 0)[0] for prefix in prefixes) != DOCUMENTS:
                raise SystemExit("a restart has lost documents")
            seconds.append(client.seconds())
    return ratio_row(f"a restart with {DOCUMENTS:,} documents in {INDEXES:,} indexes; in one", seconds[0], seconds[1], "s")


def edit_row(client: Client) -> list[str]:
    client.ask("FT.CREATE", "docs", "SCHEMA", "t", "TEXT")
    text = " ".join(f"w{number}" for number in numpy.random.default_rng(1).zipf(1.1, 300_000) % 50_000)[: 1 << 20]

    def write(value: str) -> float:
        began = client.seconds()
        client.ask("HSET", "text", "t", value)
        client.count()
        return 1e6 * (client.seconds() - began)

    runs = [(write(text), write(text + "\none more line"), write("")) for _ in range(RUNS)]
    whole, line, _ = map(statistics.median, zip(*runs, strict=True))
    return ratio_row("a line added to 1 MB of text; indexing all of it", line, whole)


def range_row(client: Client, stored: Vectors) -> list[str]:
    client.send(documents(stored))
    search = "FT.SEARCH", "docs", "@v:[VECTOR_RANGE 0.3 $q]", "NOCONTENT", "PARAMS", 2, "q", stored[0].tobytes(), "DIALECT", 2
    times = []
    for algorithm in "HNSW", "FLAT":
        client.create(algorithm)
        times.append(cost(client, lambda: client.ask(*search), QUERIES))
        client.ask("FT.DROPINDEX", "docs")
    return ratio_row(f"VECTOR_RANGE among {len(stored):,} in an HNSW field; in a FLAT one", times[0], times[1])


def million_rows(directory: Path) -> list[list[str]]:
    vectors = generated(10 * DOCUMENTS + QUERIES, MILLION_DIMENSIONS)
    stored, queries = vectors[:-QUERIES], vectors[-QUERIES:]
    command = [os.environ["RINGKV_BIN"], "--threads", "1", "--appendfsync", "everysec", "--dir", tempfile.mkdtemp(dir=directory)]
    with started(command, ["PING"]) as client:
        client.create("HNSW", MILLION_DIMENSIONS)
        client.send(documents(stored))
        client.count()
        build, ours, memory = client.seconds(), measure(client.nearest(), client.seconds, stored, queries), client.server.resident_bytes()
        client.ask("SAVE")
    with started(command, ["FT.SEARCH", "docs", "*"]) as client:
        restart = client.seconds()
        if client.count() != len(stored):
            raise SystemExit("a restart has lost vectors")

    graph, file, began = hnswlib.Index("ip", MILLION_DIMENSIONS), directory / "graph", time.process_time()
    graph.init_index(len(stored), M=16, ef_construction=100)
    graph.set_num_threads(1)
    graph.add_items(stored)
    their_build = time.process_time() - began
    graph.set_ef(100)
    theirs = measure(lambda query: graph.knn_query(query, NEIGHBOURS)[0][0], time.process_time, stored, queries)
    graph.save_index(str(file))
    began = time.process_time()
    hnswlib.Index("ip", MILLION_DIMENSIONS).load_index(str(file))
    return [
        ["a search", ours.text(), theirs.text(), short(ours.microseconds / theirs.microseconds)],
        ratio_row("a restart, until the first search", restart, time.process_time() - began, "s"),
        ratio_row("adding all", build, their_build, "s"),
        ratio_row("resident memory; the size of the graph with its vectors", memory / 1e6, file.stat().st_size / 1e6, "MB"),
    ]


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--directory", "--out"):
        parser.add_argument(name, type=Path, required=True)
    arguments = parser.parse_args()
    stored = generated(DOCUMENTS, DIMENSIONS)
    with Servers(arguments.directory, max(os.sched_getaffinity(0)), threads=1) as servers:
        growth = page_rows(fresh(servers, ONE_NODE)) + tenant_rows(fresh(servers, THREE_NODES))
        growth += [tenant_restart_row(arguments.directory), edit_row(fresh(servers, ONE_NODE)), range_row(fresh(servers, ONE_NODE), stored)]
        costs = index_rows(servers, stored)
    million = million_rows(arguments.directory)
    publish(f"""{parts_of(arguments.out)[0]}{SCALE_HEADING}
* Machine: {machine()}. {datetime.date.today().isoformat()}.
* These vectors are generated: they lie around 1,000 centers in a space of 32 dimensions, with some noise in all others.

What an index costs, with {DOCUMENTS:,} documents of {DIMENSIONS} dimensions in pipelines of {PIPELINE}, and without a disk:

{markdown_table(["", "with an index", "without", "ratio"], costs)}

How costs grow, on one node unless a row says otherwise:

{markdown_table(["one case; another", "the one", "the other", "ratio"], growth)}

{10 * DOCUMENTS:,} vectors of {MILLION_DIMENSIONS} dimensions in an HNSW field, on one node with a disk. hnswlib has M = 16, and ef = 100 for both building and searching.

{markdown_table(["", "ringkv", "hnswlib", "ratio"], million)}
""", arguments.out)


if __name__ == "__main__":
    main()
