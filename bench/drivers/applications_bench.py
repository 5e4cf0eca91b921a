"""The measurements of scripts/applications_bench.sh."""

import argparse
import json
import re
import signal
import statistics
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from measure.basics import ask, child, machine, redis_version
from measure.patterns import CONNECTIONS, PATTERNS, Pattern, Rate, measure_pattern
from measure.results import markdown_table, publish
from measure.round_trips import REQUESTS, ROUND_TRIP_US, TRIES, count_round_trips
from measure.rows import ONE_INSTALLED, THREE_INSTALLED, VALKEY_INSTALLED
from measure.servers import Redis, Ringkv, Servers

DRIVERS = Path(__file__).resolve().parent
FIVE_INSTALLED = replace(THREE_INSTALLED, nodes=5)
CLUSTERS = {
    "one node": ONE_INSTALLED,
    "three nodes": THREE_INSTALLED,
    "five nodes": FIVE_INSTALLED,
    "three, 1 ms apart": replace(THREE_INSTALLED, round_trip_us=1000),
}
SLOW_CLUSTERS = {
    "three nodes": replace(THREE_INSTALLED, round_trip_us=ROUND_TRIP_US),
    "five nodes": replace(FIVE_INSTALLED, round_trip_us=ROUND_TRIP_US),
}
# The phases of bench/drivers/measure/jobs.mjs.
BULLMQ_TITLES = {"add": "BullMQ: add, 20 callers", "addBulk": "BullMQ: addBulk", "workers": "BullMQ: workers"}
# Those of bench/drivers/measure/celery_tasks.py.
CELERY_TITLES = {"delay": "Celery: delay", "workers": "Celery: workers"}
# How much longer than its phases a library may take: it has to start, and a phase waits for the requests that it has begun.
LIBRARY_EXTRA_SECONDS_MAX = 180
FLUSH_SECONDS_MAX = 60

# Runs a load at these ports. Returns the rates by the titles of their rows.
Load = Callable[[Sequence[int]], dict[str, Rate]]


@dataclass
class Bench:
    """The servers and the options of a run."""

    servers: Servers
    only: re.Pattern[str]
    runs: int
    seconds: int
    bullmq: Path
    # A Python that has Celery.
    celery: Path | None
    # The errors of all runs, by row, column and text.
    errors: Counter[tuple[str, str, str]] = field(default_factory=Counter)

    def run_library(self, program: list[str], titles: dict[str, str], ports: Sequence[int]) -> dict[str, Rate]:
        """The load of a program that uses a real library, and prints the rates of its phases."""
        command = [*program, str(self.seconds), *map(str, ports)]
        with child(command, stdout=subprocess.PIPE) as process:
            output, _ = process.communicate(timeout=len(titles) * self.seconds + LIBRARY_EXTRA_SECONDS_MAX)
        if process.returncode != 0:
            sys.exit(f"{program[-1]} has failed, see above")
        phases = json.loads(output)
        return {title: Rate(phases[name]["per_second"], Counter(phases[name]["errors"])) for name, title in titles.items()}

    def run_pattern(self, pattern: Pattern, ports: Sequence[int]) -> dict[str, Rate]:
        """The load of a pattern."""
        return {f"pattern: {pattern.title}": measure_pattern(pattern, ports, self.seconds)}

    def loads(self) -> Iterator[Load]:
        """The loads that have a wanted row."""
        if any(self.only.search(title) for title in BULLMQ_TITLES.values()):
            yield partial(self.run_library, ["node", str(self.bullmq / "jobs.mjs")], BULLMQ_TITLES)
        if self.celery and any(self.only.search(title) for title in CELERY_TITLES.values()):
            yield partial(self.run_library, [str(self.celery), str(DRIVERS / "measure/celery_tasks.py")], CELERY_TITLES)
        yield from (partial(self.run_pattern, pattern) for pattern in PATTERNS if self.only.search(f"pattern: {pattern.title}"))

    def run_at(self, column: str, kind: Redis | Ringkv, load: Load) -> dict[str, float]:
        """Runs a load, and empties the server, so that no work on its keys goes on beside the next run."""
        ports = self.servers.get(kind).ports
        rates = load(ports)
        ask(ports[0], "FLUSHALL", seconds=FLUSH_SECONDS_MAX)
        for title, rate in rates.items():
            self.errors.update({(title, column, text): count for text, count in rate.errors.items()})
        return {title: rate.per_second for title, rate in rates.items()}

    def rate_rows(self) -> Iterator[list[str]]:
        """Operations per second of Valkey, and those of each cluster as a ratio to Valkey's in the same turn."""
        columns: dict[str, Redis | Ringkv] = {"Valkey": VALKEY_INSTALLED, **CLUSTERS}
        for load in self.loads():
            turns = [{column: self.run_at(column, kind, load) for column, kind in columns.items()} for _ in range(self.runs)]
            for title in turns[0]["Valkey"]:
                valkey = [turn["Valkey"][title] for turn in turns]
                if not all(valkey):
                    sys.exit(f"{title}: no operation has succeeded at Valkey: {dict(self.errors)}")
                ratios = (statistics.median(turn[name][title] / turn["Valkey"][title] for turn in turns) for name in CLUSTERS)
                yield [title.removeprefix("pattern: "), f"{statistics.median(valkey):,.0f}", *map(ratio_text, ratios)]

    def round_trip_rows(self) -> Iterator[list[str]]:
        """The round trips of each request at each slow cluster."""
        for title in REQUESTS:
            if self.only.search(f"round trips: {title}"):
                counts = (count_round_trips(title, self.servers.get(kind).ports) for kind in SLOW_CLUSTERS.values())
                yield [title, *(f"{mean:.1f} ({most:.1f})" for mean, most in counts)]

    def report(self) -> Iterator[str]:
        """The paragraphs of the file."""
        yield "# Loads of applications"
        bullmq = json.loads((self.bullmq / "package.json").read_text())["dependencies"]["bullmq"]
        wanted = (DRIVERS / "requirements-celery.txt").read_text().rpartition("==")[2].strip()
        celery = f" and Celery {wanted}" if self.celery else ". Celery is not measured, as it could not be installed"
        yield (
            f"Written by `scripts/applications_bench.sh` on {machine()}, beside Valkey {redis_version(str(self.servers.valkey))},\n"
            f"with BullMQ {bullmq}{celery}.\n"
            "All servers have their default settings and no disk, and share the cores with the clients.\n"
            "Clusters have N = 3, W = 2 and R = 1, and the clients are spread over their nodes."
        )
        if rows := shown(self.rate_rows()):
            yield "## Operations per second"
            yield (
                f"The columns of ringkv are ratios to Valkey: medians of {self.runs} turns of {self.seconds} s. A pattern is sent by {CONNECTIONS}\n"
                "connections, the commands of one operation in one piece. In the last column, a round trip between two nodes takes\n"
                "1 ms, as between zones. Clients are not delayed, so no replicated store can reach 1 there."
            )
            yield markdown_table(["load", "Valkey, per second", *CLUSTERS], rows)
            yield self.errors_text()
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
    names += (f"round trips: {title}" for title in REQUESTS)
    if not any(only.search(name) for name in names):
        raise argparse.ArgumentTypeError("finds none of these rows:\n" + "\n".join(names))
    return only


def main() -> None:
    """Prints the tables, and writes them if there is a file."""
    parser = argparse.ArgumentParser()
    for name in ("--directory", "--valkey", "--proxy", "--bullmq"):
        parser.add_argument(name, type=Path, required=True)
    for name in ("--runs", "--seconds"):
        parser.add_argument(name, type=int, required=True)
    parser.add_argument("--only", type=wanted_rows, default="")
    parser.add_argument("--celery", type=Path)
    parser.add_argument("--out", type=Path)
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with Servers(arguments.directory, core=0, threads=None, valkey=arguments.valkey, proxy=arguments.proxy) as servers:
        bench = Bench(servers, arguments.only, arguments.runs, arguments.seconds, arguments.bullmq, arguments.celery)
        publish("\n\n".join(bench.report()) + "\n", arguments.out)


if __name__ == "__main__":
    main()
