"""The measurements of scripts/search_bench.sh with real embeddings."""

import argparse
import datetime
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import faiss  # type: ignore[import-not-found]
import hnswlib  # type: ignore[import-untyped]
import numpy  # type: ignore[import-not-found]
import redis  # type: ignore[import-not-found]
from measure.basics import HOST, child, machine, redis_version
from measure.results import markdown_table, publish, short
from measure.servers import Ringkv, Server, Servers, free_base_port
from measure.steps import Command, cpu_seconds

DIMENSIONS = 384
QUERIES = 200
NEIGHBOURS = 10
SIZES = (20_000, 100_000)
# A filter selects one of so many groups.
GROUPS = 100
RUNS = 3
PIPELINE = 100
START_SECONDS_MAX = 300
# The part of the page that search_scale.py writes begins with this.
SCALE_HEADING = "\n## Costs and scale\n"

# numpy's array, with one vector in each row.
Vectors = Any
# Returns the rows that it finds for a vector.
Search = Callable[[Vectors], Sequence[Any]]


@dataclass(frozen=True)
class Figure:
    microseconds: float
    recall: float

    def text(self) -> str:
        return f"{short(self.microseconds)} µs, recall {self.recall:.3f}"


class Client:
    """A connection to the first node of a server."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.redis = redis.Redis(HOST, server.ports[0], protocol=2, socket_timeout=START_SECONDS_MAX)
        # Libraries would parse the replies of Search.
        self.redis.response_callbacks.clear()

    def ask(self, *words: object) -> Any:  # noqa: ANN401
        return self.redis.execute_command(*words)

    def send(self, commands: Sequence[Command]) -> None:
        pipeline = self.redis.pipeline(transaction=False)
        for first in range(0, len(commands), PIPELINE):
            for command in commands[first : first + PIPELINE]:
                pipeline.execute_command(*command)
            pipeline.execute()

    def seconds(self) -> float:
        """The processor time of all nodes."""
        return sum(cpu_seconds(self.server))

    def create(self, algorithm: str, dimensions: int = DIMENSIONS, metric: str = "COSINE") -> None:
        vector = ["VECTOR", algorithm, 6, "TYPE", "FLOAT32", "DIM", dimensions, "DISTANCE_METRIC", metric]
        self.ask("FT.CREATE", "docs", "SCHEMA", "tag", "TAG", "row", "NUMERIC", "v", *vector)
        self.count()

    def count(self) -> int:
        """Returns when the index has all writes."""
        return int(self.ask("FT.SEARCH", "docs", "*", "LIMIT", 0, 0)[0])

    def nearest(self, condition: str = "*") -> Search:
        query = f"({condition})=>[KNN {NEIGHBOURS} @v $q]"
        return lambda vector: self.ask("FT.SEARCH", "docs", query, "NOCONTENT", "PARAMS", 2, "q", vector.tobytes(), "DIALECT", 2)[1:]

    def similar(self, *options: object) -> Search:
        return lambda vector: self.ask("VSIM", "docs", "FP32", vector.tobytes(), "COUNT", NEIGHBOURS, "NOTHREAD", *options)


@contextmanager
def started(command: Sequence[str | Path], first_request: Command) -> Iterator[Client]:
    """Starts a server, and waits until it has carried out this request."""
    port = free_base_port(1)
    with child([*command, "--port", str(port)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        client, deadline = Client(Server("", (port,), (process.pid,), is_ringkv=False)), time.monotonic() + START_SECONDS_MAX
        while True:
            try:
                client.ask(*first_request)
                break
            except redis.ConnectionError:
                if process.poll() is not None or time.monotonic() > deadline:
                    raise
                time.sleep(0.02)
        try:
            yield client
        finally:
            process.kill()


def documents(vectors: Vectors, first: int = 0) -> list[Command]:
    return [("HSET", row, "tag", f"g{row % GROUPS}", "row", row, "v", vectors[row].tobytes()) for row in range(first, len(vectors))]


def measure(search: Search, clock: Callable[[], float], stored: Vectors, queries: Vectors, every: int = 1) -> Figure:
    """The time and the recall of a search among each `every`th vector. The nearest have the largest inner products."""
    products = queries @ stored.T
    bounds = numpy.sort(products[:, ::every])[:, -NEIGHBOURS] - 1e-6
    times = []
    for _ in range(RUNS):
        began = clock()
        found = [[int(row) for row in search(query)] for query in queries]
        times.append(1e6 * (clock() - began) / len(queries))
    hits = sum((products[query, rows] >= bounds[query]).sum() for query, rows in enumerate(found))
    return Figure(statistics.median(times), hits / NEIGHBOURS / len(queries))


def compared(title: str, ours: Figure, other: str, theirs: Figure) -> list[str]:
    return [title, ours.text(), other, theirs.text(), short(ours.microseconds / theirs.microseconds)]


def search_rows(arguments: argparse.Namespace, stored: Vectors, queries: Vectors) -> list[list[str]]:
    """Searches for the nearest vectors, and the restart."""
    ours_command = [os.environ["RINGKV_BIN"], "--threads", "1", "--appendfsync", "everysec"]
    ours_command += ["--dir", tempfile.mkdtemp(dir=arguments.directory)]
    their_command = [arguments.redis, "--bind", HOST, "--save", "", "--dir", tempfile.mkdtemp(dir=arguments.directory)]
    graph, flat = hnswlib.Index("ip", DIMENSIONS), faiss.IndexFlatIP(DIMENSIONS)
    graph.init_index(len(stored), M=16, ef_construction=200)
    graph.set_num_threads(1)
    graph.set_ef(100)
    rows, first = [], 0
    with started(ours_command, ["PING"]) as ours, started(their_command, ["PING"]) as theirs:
        ours.create("HNSW")
        for size in SIZES:
            ours.send(documents(stored[:size], first))
            attribute = '{{"g":{}}}'.format
            theirs.send([("VADD", "docs", "FP32", stored[row].tobytes(), row, "SETATTR", attribute(row % GROUPS)) for row in range(first, size)])
            graph.add_items(stored[first:size])
            data, first = (stored[:size], queries), size
            nearest, title = measure(ours.nearest(), ours.seconds, *data), f"HNSW among {size:,}"
            rows.append(compared(title, nearest, "VSIM, EF 100", measure(theirs.similar("EF", 100), theirs.seconds, *data)))
            in_process = measure(lambda query: graph.knn_query(query, NEIGHBOURS)[0][0], time.process_time, *data)
            rows.append(compared(title, nearest, "hnswlib, ef 100", in_process))
        filtered = measure(ours.nearest("@tag:{g0}"), ours.seconds, *data, GROUPS)
        similar = measure(theirs.similar("FILTER", ".g == 0"), theirs.seconds, *data, GROUPS)
        rows.append(compared("the same with a filter of 1 %", filtered, "VSIM with FILTER", similar))
        ours.ask("FT.DROPINDEX", "docs")
        ours.create("FLAT")
        flat.add(stored)
        exact = measure(lambda query: flat.search(query[None], NEIGHBOURS)[1][0], time.process_time, *data)
        rows.append(compared(f"FLAT among {len(stored):,}", measure(ours.nearest(), ours.seconds, *data), "faiss, flat", exact))
        ours.ask("FT.DROPINDEX", "docs")
        ours.create("HNSW")
        for client in ours, theirs:
            client.ask("SAVE")
    with started(ours_command, ["FT.SEARCH", "docs", "*"]) as ours, started(their_command, ["VCARD", "docs"]) as theirs:
        seconds = ours.seconds(), theirs.seconds()
        if (ours.count(), theirs.ask("VCARD", "docs")) != (len(stored), len(stored)):
            raise SystemExit("a restart has lost vectors")
    rows.append(["a restart, until the first search", f"{seconds[0]:.2f} s", "the vector set", f"{seconds[1]:.2f} s", short(seconds[0] / seconds[1])])
    return rows


def recall_rows(servers: Servers, real: Vectors) -> list[list[str]]:
    """HNSW on data that suit a scan of sign bits less."""
    def unit(vectors: Vectors) -> Vectors:
        return vectors / numpy.linalg.norm(vectors, axis=1, keepdims=True)

    rng = numpy.random.default_rng(1)
    noise = unit(rng.normal(size=real.shape))
    cases: list[tuple[str, str, Callable[[], Vectors]]] = [
        ("with a large common offset", "COSINE", lambda: unit(real + 3 * noise[0])),
        ("in 20 tight clusters", "COSINE", lambda: unit(real + 5 * noise[numpy.arange(len(real)) % 20])),
        ("their first 128 dimensions", "COSINE", lambda: unit(real[:, :128])),
        ("their first 32 dimensions", "COSINE", lambda: unit(real[:, :32])),
        ("with unequal lengths", "IP", lambda: real * rng.lognormal(0, 0.5, (len(real), 1))),
        ("random vectors", "COSINE", lambda: noise),
    ]
    rows = []
    for title, metric, make in cases:
        vectors = make().astype("<f4")
        servers.stop_all_except()
        client = Client(servers.get(Ringkv(1, 1, 1, 1)))
        client.create("HNSW", vectors.shape[1], metric)
        client.send(documents(vectors[:-QUERIES]))
        rows.append([title, metric, measure(client.nearest(), client.seconds, vectors[:-QUERIES], vectors[-QUERIES:]).text()])
    return rows


def parts_of(page: Path) -> tuple[str, str]:
    """The part of the page about real embeddings, and the rest."""
    first, heading, rest = (page.read_text() if page.exists() else "").partition(SCALE_HEADING)
    return first, heading + rest


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--directory", "--vectors", "--redis", "--out"):
        parser.add_argument(name, type=Path, required=True)
    parser.add_argument("--source", required=True)
    arguments = parser.parse_args()
    if arguments.vectors.stat().st_size != 4 * DIMENSIONS * (SIZES[-1] + QUERIES):
        raise SystemExit(f"{arguments.vectors} does not have {SIZES[-1] + QUERIES:,} vectors of {DIMENSIONS} dimensions")
    real = numpy.fromfile(arguments.vectors, "<f4").reshape(-1, DIMENSIONS)

    searches = search_rows(arguments, real[:-QUERIES], real[-QUERIES:])
    with Servers(arguments.directory, max(os.sched_getaffinity(0)), threads=1) as servers:
        recalls = recall_rows(servers, real)
    publish(f"""# Search

Written by `scripts/search_bench.sh`. Times are processor time of all nodes together. A ratio is ringkv's figure divided by the other's.

* Machine: {machine()}. Each node has one worker thread. The vector sets are those of redis-server {redis_version(arguments.redis)}.
* The vectors have {DIMENSIONS} dimensions: {arguments.source}. A document is a hash with a vector, a tag and a number.
* One client asks for the {NEIGHBOURS} nearest of {QUERIES} other vectors, one after the other. Recall is the share of the true ones that it gets.
* hnswlib and faiss run in the client's process, so their times have no network and no protocol.
* Medians of {RUNS} runs; the restart is measured once.
* {datetime.date.today().isoformat()}

{markdown_table(["one node", "ringkv", "beside", "its figure", "ratio"], searches)}

HNSW among {SIZES[-1]:,} vectors that suit its method less. All but the last are made from the embeddings.

{markdown_table(["vectors", "metric", "ringkv"], recalls)}
{parts_of(arguments.out)[1]}""", arguments.out)


if __name__ == "__main__":
    main()
