"""The measurements of scripts/commands_bench.sh."""

import argparse
import ctypes
import re
import statistics
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from measure.basics import ErrorReply, info, machine, redis_version
from measure.command_examples import Data, Example, dump, read_examples
from measure.pipeline import Command, Connection
from measure.rows import ONE_INSTALLED, THREE_INSTALLED, VALKEY_INSTALLED
from measure.servers import Redis, Ringkv, Server, Servers, wait_for

SIZES = {"small": 20, "large": 20_000}
CLUSTERS = {
    "One node": (ONE_INSTALLED, VALKEY_INSTALLED),
    "Three nodes": (replace(THREE_INSTALLED, read_quorum=2), replace(VALKEY_INSTALLED, replicas=2)),
}
TURNS = 3
TURN_SECONDS = 0.03
# Replicas go on working for a moment after the last reply.
REST_SECONDS = 0.003
PIPELINE = 16
# An example that takes longer than this is sent alone.
PIPELINED_SECONDS_MAX = 0.001
FILL_PIPELINE = 200
LIBC = ctypes.CDLL(None)


def cpu_seconds(server: Server) -> float:
    """The processor time of all its processes so far. The ticks in /proc are too coarse for a turn."""
    total = 0.0
    for pid in server.pids:
        clock = ctypes.c_int()
        if error := LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)):
            raise OSError(error, f"the process {pid} of {server.name} has no clock")
        total += time.clock_gettime(clock.value)
    return total


@dataclass
class Client:
    """The one connection to a server."""

    server: Server
    connection: Connection
    data: Data

    def fill(self, examples: list[Example]) -> None:
        """Gives the server the keys that the examples need. Valkey lacks some types, and so their keys."""
        self.connection.run([("FLUSHALL",)])
        for example in examples:
            words, count = example.words(), self.data.size if example.is_repeated else 1
            try:
                for first in range(0, count, FILL_PIPELINE):
                    elements = range(first, min(first + FILL_PIPELINE, count))
                    self.connection.run([command for element in elements for command in self.data.commands(words, element)])
            except ErrorReply as error:
                self.require_unknown(example, error)
        self.data = replace(self.data, payload=dump(self.server.ports[0], "hash"))

    def require_unknown(self, example: Example, error: ErrorReply) -> None:
        """Ends the program, unless the error says that Valkey lacks a command."""
        if self.server.is_ringkv or not re.match("ERR unknown (sub)?command", str(error)):
            raise SystemExit(f"{self.server.name} has answered `{example.text}` with: {error}")

    def try_out(self, example: Example) -> float | None:
        """The seconds that the quickest of a few runs takes, or `None` if Valkey lacks a command of it."""
        self.connection.run([("DEL", "new")])
        try:
            return min(self.time_once(example) for _ in range(TURNS))
        except ErrorReply as error:
            self.require_unknown(example, error)
            return None

    def time_once(self, example: Example) -> float:
        """The seconds from sending one run to its last reply."""
        commands = self.data.commands(example.words())
        began = time.perf_counter()
        self.connection.run(commands)
        return time.perf_counter() - began

    def ending(self, example: Example) -> list[Command]:
        """What follows each pipeline of an example: WAIT, if it writes to a Valkey with replicas."""
        if self.server.is_ringkv or len(self.server.pids) == 1:
            return []
        before = self.changes()
        self.connection.run(self.data.commands(example.words()))
        return [("WAIT", 1, 0)] if self.changes() != before else []

    def changes(self) -> str:
        """How many changes of keys a Valkey has made."""
        return info(self.server.ports[0], "persistence")["rdb_changes_since_last_save"]

    def turn(self, example: Example, pipeline: int) -> float:
        """The microseconds of processor time for one run of an example."""
        words, ending = example.words(), self.ending(example)
        time.sleep(REST_SECONDS)
        runs, before, deadline = 0, cpu_seconds(self.server), time.monotonic() + TURN_SECONDS
        while time.monotonic() < deadline:
            self.connection.run([command for _ in range(pipeline) for command in self.data.commands(words)] + ending)
            runs += pipeline
        time.sleep(REST_SECONDS)
        return (cpu_seconds(self.server) - before) / runs * 1e6


@dataclass(frozen=True)
class Result:
    """The microseconds of an example at both servers. Valkey has none if it lacks a command."""

    example: Example
    size: str
    ringkv: float
    valkey: float | None

    def ratio(self) -> float:
        """The time of ringkv over that of Valkey, or 0."""
        return self.ringkv / self.valkey if self.valkey else 0

    def row(self) -> str:
        """Its row of the table."""
        compared = f"{self.ratio():.2f} | {self.ringkv:.1f} | {self.valkey:.1f}" if self.valkey else f"| {self.ringkv:.1f} |"
        return f"| {compared} | {self.size} | `{self.example.text}` |"


def measure(example: Example, size: str, ringkv: Client, valkey: Client) -> Result:
    """Times an example. The servers take turns, so that a change in the machine's speed affects both."""
    seconds = [ringkv.try_out(example), valkey.try_out(example)]
    clients = [ringkv] if seconds[1] is None else [ringkv, valkey]
    pipeline = PIPELINE if all(one is None or one < PIPELINED_SECONDS_MAX for one in seconds) else 1
    turns = [[client.turn(example, pipeline) for client in clients] for _ in range(TURNS)]
    own, *other = (statistics.median(times) for times in zip(*turns, strict=True))
    return Result(example, size, own, other[0] if other else None)


def measure_all(pool: Servers, kinds: tuple[Ringkv, Redis], only: re.Pattern[str]) -> Iterator[Result]:
    """Times the chosen examples at each size."""
    pool.stop_all_except()
    own, other = (pool.get(kind) for kind in kinds)
    filling, examples = read_examples()
    for name, size in SIZES.items():
        with closing(Connection(own.ports[0])) as to_own, closing(Connection(other.ports[0])) as to_other:
            ringkv, valkey = Client(own, to_own, Data(size)), Client(other, to_other, Data(size))
            ringkv.fill(filling)
            valkey.fill(filling)
            wait_for(lambda: all(map(has_built_indexes, own.ports)), "the index was not built")
            yield from (measure(example, name, ringkv, valkey) for example in examples if only.search(example.text))


def has_built_indexes(port: int) -> bool:
    """Whether a node has built all its search indexes."""
    return info(port, "convergence").get("search_indexes_building") == "0"


def section(title: str, results: list[Result]) -> Iterator[str]:
    """The lines about one cluster."""
    yield f"\n## {title}\n"
    if ratios := [result.ratio() for result in results if result.valkey]:
        yield f"The median ratio is {statistics.median(ratios):.2f}, and the worst one {max(ratios):.1f}.\n"
    yield "| ratio | ringkv, µs | Valkey, µs | data | example |\n|---|---|---|---|---|"
    for result in sorted(results, key=lambda result: (result.ratio(), result.ringkv), reverse=True):
        yield result.row()


def main() -> None:
    """Prints the tables, and writes them."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--directory", "--valkey", "--out"):
        parser.add_argument(name, type=Path, required=True)
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    try:
        only = re.compile(options.only)
    except re.error as error:
        parser.error(f"--only needs a regular expression: {error}")
    lines = [
        f"# Commands\n\nWritten by `scripts/commands_bench.sh` on {machine()}, beside Valkey {redis_version(options.valkey)}.",
        f"Each figure is the processor time of all server processes for one run of an example, as the median of {TURNS} turns.",
        f"One client sends pipelines of {PIPELINE} runs, or single runs if they take a millisecond. No server has a disk.",
        f"Small data have {SIZES['small']} keys and as many elements in each collection, and large data have {SIZES['large']:,}.",
        "Beside three nodes, Valkey has two replicas, and gets `WAIT 1` after each pipeline that writes.",
    ]
    print(*lines, sep="\n", flush=True)
    with Servers(options.directory, core=0, threads=None, valkey=options.valkey) as pool:
        for title, kinds in CLUSTERS.items():
            table = list(section(title, list(measure_all(pool, kinds, only))))
            print(*table, sep="\n", flush=True)
            lines += table
    options.out.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
