"""The measurements of scripts/applications_bench.sh."""

import argparse
import datetime
import json
import os
import re
import signal
import statistics
import subprocess
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, fields, replace
from functools import partial
from pathlib import Path

from measure.basics import CLIENTS, VALUE_BYTES, ask, child, info, machine, redis_version
from measure.patterns import CONNECTIONS, PATTERNS, Cost, Pattern, Rate, measure_pattern
from measure.plain import KEYS, MEMORY_KEYS, PLAIN_COMMANDS, compare_processor_time, measure_memory, measure_plain
from measure.results import markdown_table, publish
from measure.round_trips import REQUESTS, ROUND_TRIP_US, TRIES, count_round_trips
from measure.rows import ONE_INSTALLED, THREE_INSTALLED, VALKEY_INSTALLED
from measure.servers import Redis, Ringkv, Server, Servers

DRIVERS = Path(__file__).resolve().parent
FIVE_INSTALLED = replace(THREE_INSTALLED, nodes=5)
THREE_APART = replace(THREE_INSTALLED, round_trip_us=1000)
THREE_STRICT = replace(THREE_INSTALLED, read_quorum=2)
VALKEY_REPLICATED = replace(VALKEY_INSTALLED, replicas=2)
VALKEY_IN_ZONES = replace(VALKEY_INSTALLED, round_trip_us=1000, has_distant_clients=True)
CLUSTERS = {
    "one node": ONE_INSTALLED,
    "three nodes": THREE_INSTALLED,
    "three, R = 2": THREE_STRICT,
    "five nodes": FIVE_INSTALLED,
    "three, 1 ms apart": THREE_APART,
}
# Valkey and ringkv with three copies, of which two have a write before the client goes on.
PEERS = {
    "no disk": (VALKEY_REPLICATED, THREE_INSTALLED),
    "1 ms apart": (replace(VALKEY_REPLICATED, round_trip_us=1000), THREE_APART),
    "zones": (replace(VALKEY_IN_ZONES, replicas=2), THREE_APART),
    "always": (replace(VALKEY_REPLICATED, is_synced=True), replace(THREE_INSTALLED, is_synced=True)),
}
SLOW_CLUSTERS = {
    "three nodes": replace(THREE_INSTALLED, round_trip_us=ROUND_TRIP_US),
    "five nodes": replace(FIVE_INSTALLED, round_trip_us=ROUND_TRIP_US),
    "three, R = 2": replace(THREE_STRICT, round_trip_us=ROUND_TRIP_US),
    "five, R = 2": replace(THREE_STRICT, nodes=5, round_trip_us=ROUND_TRIP_US),
}
# The phases of bench/drivers/measure/jobs.mjs.
BULLMQ_TITLES = {"add": "BullMQ: add, 20 callers", "addBulk": "BullMQ: addBulk", "workers": "BullMQ: workers"}
# Those of bench/drivers/measure/celery_tasks.py.
CELERY_TITLES = {"delay": "Celery: delay", "workers": "Celery: workers"}
# How much longer than its phases a library may take: it has to start, and a phase waits for the requests that it has begun.
LIBRARY_EXTRA_SECONDS_MAX = 180
FLUSH_SECONDS_MAX = 60
MEMORY_TITLE = "memory: bytes per key"

Kind = Redis | Ringkv
# The operations per second of one row in one turn, at each server that it has run at.
Turn = dict[Kind, float]


@dataclass(frozen=True)
class Target:
    """Where a load is sent."""

    server: Server
    # For how many replicas a client has to WAIT after its writes.
    wait: int | None
    has_distant_clients: bool

    def ports(self) -> Sequence[int]:
        """Clients use all nodes of ringkv, and the primary of Valkey."""
        ports: Sequence[int] = self.server.ports
        if self.has_distant_clients:
            proxy = ports[0] + len(ports)
            return (ports[0], proxy, proxy)
        return ports if self.server.is_ringkv else ports[:1]


@dataclass(frozen=True)
class Load:
    """What makes one or more rows."""

    # Returns the rates by the titles of their rows.
    run: Callable[[Target], dict[str, Rate]]
    # Whether it writes and can send WAIT, so that it can be compared with a replicated Valkey.
    can_wait: bool

    def kinds(self) -> list[Kind]:
        """The servers that it runs at."""
        peers = [kind for pair in PEERS.values() for kind in pair] if self.can_wait else []
        return list(dict.fromkeys([VALKEY_INSTALLED, *CLUSTERS.values(), VALKEY_IN_ZONES, *peers]))


@dataclass
class Bench:
    """The servers and the options of a run."""

    servers: Servers
    only: re.Pattern[str]
    runs: int
    seconds: float
    generator: Path
    bullmq: Path
    # A Python that has Celery.
    celery: Path | None
    # The errors of all runs, by row, server and text.
    errors: Counter[tuple[str, str, str]] = field(default_factory=Counter)
    # The cost of each run of a pattern, by its title and server.
    costs: defaultdict[tuple[str, Kind], list[Cost]] = field(default_factory=lambda: defaultdict(list))

    def run_plain(self, title: str, target: Target) -> dict[str, Rate]:
        """The load of a plain command."""
        return {f"plain: {title}": measure_plain(self.generator, title, target.server, target.ports(), self.seconds, target.wait)}

    def run_library(self, program: list[str], titles: dict[str, str], target: Target) -> dict[str, Rate]:
        """The load of a program that uses a real library, and prints the rates of its phases."""
        command = [*program, str(self.seconds), *map(str, target.ports())]
        with child(command, stdout=subprocess.PIPE) as process:
            output, _ = process.communicate(timeout=len(titles) * self.seconds + LIBRARY_EXTRA_SECONDS_MAX)
        if process.returncode != 0:
            sys.exit(f"{program[-1]} has failed, see above")
        phases = json.loads(output)
        return {title: Rate(phases[name]["per_second"], Counter(phases[name]["errors"])) for name, title in titles.items()}

    def run_pattern(self, pattern: Pattern, target: Target) -> dict[str, Rate]:
        """The load of a pattern."""
        return {f"pattern: {pattern.title}": measure_pattern(pattern, target.server, target.ports(), self.seconds, target.wait)}

    def loads(self) -> Iterator[Load]:
        """The loads that have a wanted row."""
        for title, (command, _) in PLAIN_COMMANDS.items():
            if self.only.search(f"plain: {title}"):
                yield Load(partial(self.run_plain, title), can_wait=command == "set")
        if any(self.only.search(title) for title in BULLMQ_TITLES.values()):
            yield Load(partial(self.run_library, ["node", str(self.bullmq / "jobs.mjs")], BULLMQ_TITLES), can_wait=False)
        if self.celery and any(self.only.search(title) for title in CELERY_TITLES.values()):
            program = [str(self.celery), str(DRIVERS / "measure/celery_tasks.py")]
            yield Load(partial(self.run_library, program, CELERY_TITLES), can_wait=False)
        for pattern in PATTERNS:
            if self.only.search(f"pattern: {pattern.title}"):
                yield Load(partial(self.run_pattern, pattern), can_wait=True)

    def run_at(self, kind: Kind, load: Load) -> dict[str, float]:
        """Runs a load, and empties the server, so that no work on its keys goes on beside the next run."""
        server = self.servers.get(kind)
        wait = 1 if isinstance(kind, Redis) and kind.replicas else None
        rates = load.run(Target(server, wait, has_distant_clients=isinstance(kind, Redis) and kind.has_distant_clients))
        ask(server.ports[0], "FLUSHALL", seconds=FLUSH_SECONDS_MAX)
        for title, rate in rates.items():
            self.errors.update({(title, kind_text(kind), text): count for text, count in rate.errors.items()})
            if rate.cost:
                self.costs[title.removeprefix("pattern: "), kind].append(rate.cost)
            if isinstance(kind, Redis) and not rate.per_second:
                sys.exit(f"{title}: no operation has succeeded at {kind_text(kind)}: {dict(self.errors)}")
        return {title: rate.per_second for title, rate in rates.items()}

    def measure_rates(self) -> dict[str, list[Turn]]:
        """The turns of each row. In a turn, the load runs once at each server."""
        rows = {}
        for load in self.loads():
            turns = [{kind: self.run_at(kind, load) for kind in load.kinds()} for _ in range(self.runs)]
            for title in turns[0][VALKEY_INSTALLED]:
                name = title.removeprefix("pattern: ").removeprefix("plain: ")
                rows[name] = [{kind: rates[title] for kind, rates in turn.items()} for turn in turns]
                print(name, *compared(rows[name], VALKEY_INSTALLED, *CLUSTERS.values()), sep=" | ", flush=True)
        return rows

    def rate_sections(self) -> Iterator[str]:
        """The paragraphs about operations per second."""
        rates = self.measure_rates()
        if not rates:
            return
        yield "## Operations per second"
        yield (
            f"The columns of ringkv are ratios to one Valkey without replicas: medians of {self.runs} turns of {self.seconds:g} s.\n"
            f"GET and SET are sent by {CLIENTS} connections, with {KEYS:,} keys and values of {VALUE_BYTES} bytes.\n"
            f"A pattern is sent by {CONNECTIONS} connections of one Python process, the commands of one operation in one piece.\n"
            "Each of the three consumers sends BRPOPLPUSH, then HGET, and then a transaction that publishes.\n"
            "In the last two columns, a round trip between two nodes takes 1 ms, and clients are beside their nodes. In `zones`, each zone\n"
            "has its clients for Valkey, too: two thirds of them are 1 ms away from it. The near ones then do most of its operations."
        )
        rows = [
            [title, *compared(turns, VALKEY_INSTALLED, *CLUSTERS.values()), compared(turns, VALKEY_IN_ZONES, THREE_APART)[1]]
            for title, turns in rates.items()
        ]
        yield markdown_table(["load", "Valkey, per second", *CLUSTERS, "zones"], rows)
        if waited := {title: turns for title, turns in rates.items() if VALKEY_REPLICATED in turns[0]}:
            yield "## Three copies in both systems"
            yield (
                "Here Valkey has two replicas, and each pipeline that writes ends with `WAIT 1`. So in both systems two of three\n"
                "copies have a write before the client goes on. Each pair of columns has Valkey's operations per second, and the ratio\n"
                "of three ringkv nodes to that. In the last pair, all servers have `appendfsync always` and share one disk.\n"
                "BullMQ and Celery send no WAIT, so they have no row. Most calls of the limiter's script write nothing, and then\n"
                "Valkey has no replica to wait for."
            )
            rows = [[title, *(cell for pair in PEERS.values() for cell in compared(turns, *pair))] for title, turns in waited.items()]
            yield markdown_table(["load", *(f"{system}, {name}" for name in PEERS for system in ("Valkey", "ringkv"))], rows)
        yield self.errors_text()

    def cost_section(self) -> Iterator[str]:
        """The paragraphs about the processor time and the waits in the runs of the patterns."""
        rows = []
        for pattern in PATTERNS:
            valkey, ringkv = (self.costs[pattern.title, kind] for kind in PEERS["no disk"])
            if valkey and ringkv:
                rows.append([pattern.title, *compared_costs(valkey, ringkv)])
        if not rows:
            return
        yield "## Processor time and percentiles"
        yield (
            "These are the same runs without a disk, in microseconds for one operation. Processor time is that of all three servers together.\n"
            "Each pair of columns has the figure of Valkey with two replicas and `WAIT 1`, and the ratio of ringkv to it, so lower is better.\n"
            "The clients send as fast as they can, so the percentiles include the time that a reply waits for the Python process."
        )
        headings = (f"{system}, {name}" for name in ("processor time", "p50", "p99") for system in ("Valkey", "ringkv"))
        yield markdown_table(["load", *headings], rows)

    def strict_section(self) -> Iterator[str]:
        """The paragraphs about the processor time of reads with R = 2."""
        reads = [title for title, (command, _) in PLAIN_COMMANDS.items() if command == "get" and self.only.search(f"plain: {title}")]
        if not reads:
            return
        pair = (self.servers.get(THREE_INSTALLED), self.servers.get(THREE_STRICT))
        rows = shown([title, *compare_processor_time(self.generator, title, pair, self.seconds, 2 * self.runs + 1)] for title in reads)
        yield "## Processor time of reads"
        yield (
            f"Microseconds of all three nodes together for one GET, and their ratio: medians of {2 * self.runs + 1} turns.\n"
            "The ratio is taken in each turn, so it may differ from that of the two other columns."
        )
        yield markdown_table(["load", "R = 1", "R = 2", "ratio"], rows)

    def memory_section(self) -> Iterator[str]:
        """The paragraphs about memory."""
        if self.only.search(MEMORY_TITLE):
            sizes = [f"{measure_memory(self.generator, self.servers, kind):.0f}" for kind in (VALKEY_INSTALLED, ONE_INSTALLED)]
            yield "## Memory"
            yield f"By how much the resident memory of a new process grows with {MEMORY_KEYS:,} keys of 16 bytes and values of {VALUE_BYTES}."
            yield markdown_table(["memory", "Valkey", "one node"], [["bytes per key", *sizes]])

    def round_trip_rows(self) -> Iterator[list[str]]:
        """The round trips of each request at each slow cluster."""
        for title in REQUESTS:
            if self.only.search(f"round trips: {title}"):
                counts = (count_round_trips(title, self.servers.get(kind).ports) for kind in SLOW_CLUSTERS.values())
                yield [title, *(f"{mean:.1f} ({most:.1f})" for mean, most in counts)]

    def setting(self) -> str:
        """The sentence that names the machine, the day and the versions."""
        version = subprocess.run([os.environ["RINGKV_BIN"], "--version"], capture_output=True, text=True, check=True).stdout.strip()
        allocator = info(self.servers.get(VALKEY_INSTALLED).ports[0], "memory")["mem_allocator"]
        valkey = f"Valkey {redis_version(str(self.servers.valkey))} with {allocator}"
        return f"Measured on {machine()}, on {datetime.date.today()}: {version} and {valkey}."

    def report(self) -> Iterator[str]:
        """The paragraphs of the file."""
        yield "# Loads of applications"
        bullmq = json.loads((self.bullmq / "package.json").read_text())["dependencies"]["bullmq"]
        wanted = (DRIVERS / "requirements-celery.txt").read_text().rpartition("==")[2].strip()
        celery = f" and Celery {wanted}" if self.celery else ". Celery is not measured, as it could not be installed"
        yield self.setting()
        yield (
            f"Written by `scripts/applications_bench.sh`, with BullMQ {bullmq}{celery}.\n"
            "Unless a column says otherwise, all servers have their default settings and no disk. They share the cores with the clients.\n"
            "Clusters have N = 3 and W = 2, and R = 1 unless a column says otherwise. The clients are spread over their nodes."
        )
        yield from self.rate_sections()
        yield from self.cost_section()
        yield from self.strict_section()
        yield from self.memory_section()
        self.servers.stop_all_except()
        if rows := shown(self.round_trip_rows()):
            yield "## Round trips between nodes"
            yield (
                f"The time of a request, divided by the round trip between two nodes, which is {ROUND_TRIP_US // 1000} ms here: the mean (and the\n"
                f"maximum) of {TRIES} requests at each node."
            )
            yield markdown_table(["request", *SLOW_CLUSTERS], rows)

    def errors_text(self) -> str:
        """What the operations that failed were told."""
        if not self.errors:
            return "No operation failed."
        rows = [[*names, str(count)] for names, count in self.errors.items()]
        return "These operations failed, and are not counted:\n\n" + markdown_table(["load", "server", "error", "times"], rows)


def kind_text(kind: Kind) -> str:
    """The name of a server in messages."""
    return kind.text() + (", 1 ms apart" if kind.round_trip_us else "") + (", appendfsync always" if kind.is_synced else "")


def compared(turns: list[Turn], peer: Kind, *others: Kind) -> list[str]:
    """The rate of `peer`, and that of each other server as a ratio to it in the same turn."""
    ratios = (statistics.median(turn[other] / turn[peer] for turn in turns) for other in others)
    return [f"{statistics.median(turn[peer] for turn in turns):,.0f}", *map(ratio_text, ratios)]


def compared_costs(peer: list[Cost], other: list[Cost]) -> Iterator[str]:
    """Each figure of `peer`, and that of `other` as a ratio to it in the same turn."""
    for figure in fields(Cost):
        figures = [(getattr(first, figure.name), getattr(second, figure.name)) for first, second in zip(peer, other, strict=True)]
        yield f"{statistics.median(first for first, _ in figures):,.0f}"
        yield ratio_text(statistics.median(second / first for first, second in figures))


def ratio_text(ratio: float) -> str:
    """A ratio with at least two digits."""
    return f"{ratio:.2f}" if ratio >= 0.1 else f"{ratio:.3f}"


def shown(rows: Iterator[list[str]]) -> list[list[str]]:
    """Collects rows, and prints each one as soon as it is measured."""
    collected = []
    for row in rows:
        print(" | ".join(row), flush=True)
        collected.append(row)
    return collected


def wanted_rows(text: str) -> re.Pattern[str]:
    """The value of --only."""
    try:
        only = re.compile(text)
    except re.error as error:
        raise argparse.ArgumentTypeError(f"needs a regular expression: {error}") from error
    names = [*BULLMQ_TITLES.values(), *CELERY_TITLES.values(), *(f"pattern: {pattern.title}" for pattern in PATTERNS)]
    names += [*(f"plain: {title}" for title in PLAIN_COMMANDS), MEMORY_TITLE]
    names += (f"round trips: {title}" for title in REQUESTS)
    if not any(only.search(name) for name in names):
        raise argparse.ArgumentTypeError("finds none of these rows:\n" + "\n".join(names))
    return only


def main() -> None:
    """Prints the tables, and writes them if there is a file."""
    parser = argparse.ArgumentParser()
    for name in ("--directory", "--valkey", "--proxy", "--load", "--bullmq"):
        parser.add_argument(name, type=Path, required=True)
    parser.add_argument("--runs", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--only", type=wanted_rows, default="")
    parser.add_argument("--celery", type=Path)
    parser.add_argument("--out", type=Path)
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with Servers(arguments.directory, core=0, threads=None, valkey=arguments.valkey, proxy=arguments.proxy) as servers:
        bench = Bench(servers, arguments.only, arguments.runs, arguments.seconds, arguments.load, arguments.bullmq, arguments.celery)
        publish("\n\n".join(bench.report()) + "\n", arguments.out)


if __name__ == "__main__":
    main()
