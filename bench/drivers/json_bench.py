"""The measurements of scripts/json_bench.sh. Both servers get the same pipelines in turn, so that changes of the machine's speed
cancel out."""

import argparse
import datetime
import json
import os
import signal
import statistics
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from measure.basics import ask, machine, redis_version
from measure.results import markdown_table, publish, short, spread
from measure.servers import Redis, Ringkv, Server, Servers
from measure.steps import Command, connect, cpu_seconds, encode, skip_replies

RUNS = 3
PIPELINE = 100
DOCUMENTS = 100_000
RECORD = {
    "id": 104729, "name": "Trail running shoe", "brand": "Example", "price": 89.95, "in_stock": True, "rating": 4.6, "reviews": 312,
    "tags": ["running", "outdoor", "waterproof"], "sizes": [38, 39, 40, 41, 42, 43, 44], "discount": None,
    "description": "A light shoe for long runs on rough ground, with a grippy sole and a membrane that keeps the feet dry in any weather.",
    "supplier": {"id": 77, "country": "PT", "lead_days": 12, "contact": "orders@example.com"},
    "created_at": "2026-03-14T09:26:53Z", "updated_at": "2026-11-02T17:45:10Z",
}


def text_of(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


SMALL = text_of(RECORD)


@dataclass(frozen=True)
class Row:
    """A `pipeline` whose replies have so many `lines` each. `before` is sent before each run, and is not measured."""

    title: str
    pipeline: Sequence[Command]
    lines: int
    before: Sequence[Command]


def rows() -> list[Row]:
    keys = [f"product:{number}" for number in range(PIPELINE)]
    writes = [("JSON.SET", key, "$", SMALL) for key in keys]
    found = [
        Row(f"JSON.SET of {len(SMALL)} bytes", writes, 1, writes),
        Row(f"JSON.GET of {len(SMALL)} bytes", [("JSON.GET", key, "$") for key in keys], 2, writes),
        Row("JSON.GET of one of its members", [("JSON.GET", key, "$.supplier.country") for key in keys], 2, writes),
        Row("JSON.NUMINCRBY in it", [("JSON.NUMINCRBY", key, "$.reviews", 1) for key in keys], 2, writes),
    ]
    for megabytes in (1, 10):
        count = megabytes * 1_000_000 // len(SMALL)
        fill = [("JSON.SET", "large", "$", text_of({"log": [], "products": count * [RECORD]}))]
        increments = [("JSON.NUMINCRBY", "large", f"$.products[{step * count // PIPELINE}].reviews", 1) for step in range(PIPELINE)]
        found.append(Row(f"JSON.NUMINCRBY in {megabytes} MB", increments, 2, fill))
        found.append(Row(f"JSON.ARRAPPEND in {megabytes} MB", PIPELINE * [("JSON.ARRAPPEND", "large", "$.log", 12345)], 2, fill))
    return found


def microseconds(pair: Sequence[Server], row: Row, seconds: float) -> list[float]:
    """One run: the processor time of each server for a command."""
    pipeline, count = encode(list(row.pipeline)), 0
    with ExitStack() as stack:
        connections = [stack.enter_context(connect(server.ports[0])) for server in pair]
        for connection in connections:
            connection.sendall(encode(list(row.before)))
            skip_replies(connection, len(row.before))
        before, end = [cpu_seconds(server)[0] for server in pair], time.monotonic() + seconds
        while time.monotonic() < end:
            for connection in connections:
                connection.sendall(pipeline)
                skip_replies(connection, row.lines * len(row.pipeline))
            count += len(row.pipeline)
        return [1e6 * (cpu_seconds(server)[0] - began) / count for server, began in zip(pair, before, strict=True)]


def bytes_per_document(server: Server) -> float:
    """By how much a document and its key raise the resident memory."""
    ask(server.ports[0], "JSON.SET", "first", "$", SMALL)
    before = server.resident_bytes()
    with connect(server.ports[0]) as connection:
        for first in range(0, DOCUMENTS, PIPELINE):
            connection.sendall(encode([("JSON.SET", f"product:{first + number}", "$", SMALL) for number in range(PIPELINE)]))
            skip_replies(connection, PIPELINE)
    return (server.resident_bytes() - before) / DOCUMENTS


def document(arguments: argparse.Namespace, lines: list[list[str]]) -> str:
    return f"""# JSON documents

Written by `scripts/json_bench.sh`. The ratio is ringkv's figure divided by that of Valkey with valkey-json, so less is better.

* Machine: {machine()}. One node with one worker thread, and valkey-server {redis_version(arguments.valkey)}. Neither has a disk.
* One client sends both the same pipelines of {PIPELINE} commands in turn. The large documents are arrays of the small one.
* Medians of {RUNS} runs of {arguments.seconds} s; in brackets the smallest and the largest ratio.
* Memory is the growth of the resident memory with {DOCUMENTS:,} documents, keys included.
* {datetime.date.today().isoformat()}

{markdown_table(["processor time, µs", "ringkv", "Valkey", "ratio"], lines)}
"""


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--directory", "--valkey", "--module", "--out"):
        parser.add_argument(name, type=Path, required=True)
    parser.add_argument("--seconds", type=int, required=True)
    arguments = parser.parse_args()

    lines = []
    with Servers(arguments.directory, max(os.sched_getaffinity(0)), threads=1, valkey=arguments.valkey) as servers:
        pair = [servers.get(Ringkv(1, 1, 1, 1)), servers.get(Redis(is_valkey=True, module=arguments.module))]
        ours, theirs = map(bytes_per_document, pair)
        for row in rows():
            runs = [microseconds(pair, row, arguments.seconds) for _ in range(RUNS)]
            medians = [short(statistics.median(of_server)) for of_server in zip(*runs, strict=True)]
            lines.append([row.title, *medians, spread([run[0] / run[1] for run in runs])])
    lines.append([f"bytes of memory for {len(SMALL)} bytes", short(ours), short(theirs), short(ours / theirs)])
    publish(document(arguments, lines), arguments.out)


if __name__ == "__main__":
    main()
