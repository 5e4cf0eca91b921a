"""The measurements of scripts/types_bench.sh. Arguments: a temporary directory, and the values of that script's options."""

import re
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from measure.basics import ask, info, machine, redis_version
from measure.commands import count_with_expiry, fill, publish, repeat
from measure.rows import ALONE_INSTALLED, ONE_INSTALLED, THREE_INSTALLED
from measure.servers import Server, Servers

COMMANDS_PER_RUN = 200_000
SMALL_KEYS = 10_000
ELEMENTS = 1_000_000
FIELDS = 100_000
UNLOCK = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"

# In a command, # stands for a random number of twelve digits.
SMALL = ["SET k:# v", "INCR c:#", "HSET h:# field #", "HGET h:# field", "SADD s:# #", "LPUSH l:# #", "RPOP l:#", "ZADD z:# # member"]
# By type: the command that fills a collection, the words of one element, and the commands to measure.
LARGE = {
    "hash": ("HSET", "f# v#", ["HSET large f# v#", "HGET large f#"]),
    "set": ("SADD", "m#", ["SADD large n#"]),
    "list": ("RPUSH", "e#", ["LPUSH large e#", "RPOP large"]),
    "sorted set": ("ZADD", "# m#", ["ZADD large # m#", "ZRANK large m#", "ZRANGE large 500000 500009"]),
}
# The commands that are compared with a SET, each with the command and the element that fill its keys before every run.
REPLICATED = {
    "INCR c:#": None,
    "GETDEL k:#": ("MSET", "k:# v"),
    "DEL k:#": ("MSET", "k:# v"),
    "SET k:# v NX": ("MSET", "k:# v"),
    "HSET large f# v#": ("HSET large", "f# v#"),
}
# By the length of the pipelines: the commands of one of their runs.
REPLICATED_RUNS = {1: 48_000, 16: 192_000}
# After an update that was too large for one round, its key takes two rounds for request_timeout_ms.
SETTLE_SECONDS = 1.1

# Sends so many commands to a port.
Load = Callable[[int, int], None]


def microseconds(server: Server, load: Load, count: int) -> float:
    """Processor time per command in one run."""
    before = server.cpu_seconds()
    load(server.ports[0], count)
    return (server.cpu_seconds() - before) / count * 1e6


def bytes_between_nodes(server: Server, *words: object) -> float:
    """The bytes that pass between nodes for one command of a single client: all traffic, less the client's own."""

    def traffic() -> int:
        return sum(
            int(stats[f"total_net_{way}_bytes"]) for port in server.ports for stats in [info(port, "stats")] for way in ("input", "output")
        )

    count, texts = 1000, [str(word) for word in words]
    own = len("*4\r\n:0\r\n") + sum(len(f"${len(text)}\r\n{text}\r\n") for text in (text.replace("#", "0" * 12) for text in texts))
    before = traffic()
    for port in server.ports:
        repeat(port, count, texts, FIELDS, pipeline=1, clients=1)
    return (traffic() - before) / count / len(server.ports) - own


def row(title: str, figures: list[float]) -> str:
    """A row of a table: the first figure, and the others with their ratios to it."""
    return f"| {title} | {figures[0]:.1f} | " + " | ".join(f"{figure:.1f} ({figure / figures[0]:.2f})" for figure in figures[1:]) + " |"


@dataclass
class Bench:
    """The tables, each as lines of Markdown that come when they are measured."""

    pool: Servers
    runs: int
    only: re.Pattern[str]
    is_alone: bool

    def servers(self) -> list[Server]:
        """The servers of the columns."""
        alone = [self.pool.get(ALONE_INSTALLED), self.pool.get(ONE_INSTALLED)]
        return alone if self.is_alone else [*alone, self.pool.get(THREE_INSTALLED)]

    def medians(self, measure: Callable[[], list[float]]) -> list[float]:
        """The median of each figure. The figures take turns."""
        return [statistics.median(column) for column in zip(*(measure() for _ in range(self.runs)), strict=True)]

    def times(self, title: str, load: Load, count: int = COMMANDS_PER_RUN) -> str:
        """A row with the processor time of each server."""
        return row(title, self.medians(lambda: [microseconds(server, load, count) for server in self.servers()]))

    def small(self) -> Iterator[str]:
        """Commands on many small values."""
        rows = [(f"`{command}`", partial(repeat, words=command.split(), numbers=SMALL_KEYS), COMMANDS_PER_RUN) for command in SMALL]
        rows += [
            ("EVAL of a lock's release", partial(repeat, words=["EVAL", UNLOCK, "1", "k:#", "token"], numbers=SMALL_KEYS), 100_000),
            ("INCR and EXPIRE in MULTI", partial(count_with_expiry, keys=SMALL_KEYS), 50_000),
            ("PUBLISH to 100 subscribers", partial(publish, subscribers=100), 4_000),
        ]
        return (self.times(*wanted) for wanted in rows if self.only.search(f"small: {wanted[0]}"))

    def large(self) -> Iterator[str]:
        """Commands on one large collection of each type."""
        for name, (add, element, commands) in LARGE.items():
            memory = f"memory per element of a {name}"
            wanted = [command for command in commands if self.only.search(f"large: `{command}`")]
            if not wanted and not self.only.search(f"large: {memory}"):
                continue
            self.pool.stop_all_except()
            growth = []
            for server in self.servers():
                before = server.resident_bytes()
                fill(server.ports[0], f"{add} large", element, ELEMENTS)
                growth.append((server.resident_bytes() - before) / ELEMENTS / len(server.pids))
            yield row(memory, growth)
            for command in wanted:
                yield self.times(f"`{command}`", partial(repeat, words=command.split(), numbers=ELEMENTS))

    def beside_set(self, command: str, pipeline: int) -> list[float]:
        """The processor time of a SET and of a command, with three copies."""
        server = self.pool.get(THREE_INSTALLED)
        if filling := REPLICATED[command]:
            fill(server.ports[0], *filling, FIELDS)
            time.sleep(SETTLE_SECONDS)
        loads = (partial(repeat, words=words.split(), numbers=FIELDS, pipeline=pipeline) for words in ("SET s:# v", command))
        return [microseconds(server, load, REPLICATED_RUNS[pipeline]) for load in loads]

    def replicated(self) -> Iterator[str]:
        """Updates with three copies."""
        self.pool.stop_all_except()
        for command in REPLICATED:
            for pipeline in REPLICATED_RUNS:
                if self.only.search(f"replicated: {(title := f'`{command}`, P={pipeline}')}"):
                    yield row(title, self.medians(partial(self.beside_set, command, pipeline)))
        if self.only.search(f"replicated: {(title := 'HSET, bytes between nodes')}"):
            server = self.pool.get(THREE_INSTALLED)
            fill(server.ports[0], "HSET large", "f# v#", FIELDS)
            yield row(title, [bytes_between_nodes(server, "SET", "s:#", "v"), bytes_between_nodes(server, "HSET", "large", "f#", "v#")])
        if self.only.search(f"replicated: {(title := 'EXPIRE of 10 MB')}"):
            server = self.pool.get(THREE_INSTALLED)
            ask(server.ports[0], "SET", "long", "v" * 10_000_000)
            commands = [("SET", "s", "v"), ("EXPIRE", "long", "1000")]
            yield row(f"{title}, bytes between nodes", [bytes_between_nodes(server, *words) for words in commands])
            yield row(f"{title}, µs to connect and get the reply", [latency(server, *words) for words in commands])

    def report(self) -> Iterator[str]:
        """The whole file."""
        head = "| | redis-server | ringkv, one node |" + (
            "\n|---|---|---|" if self.is_alone else " ringkv, three copies, W = 2 |\n|---|---|---|---|"
        )
        yield f"# Data types\n\nWritten by `scripts/types_bench.sh` on {machine()}, beside redis-server {redis_version()}."
        yield f"\nProcessor time of all server processes per command, in µs (and as a ratio): medians of {self.runs} runs, from 50 clients"
        yield "of one node with 16 commands per pipeline. `#` is a random number."
        yield f"\n## {SMALL_KEYS:,} small values\n\n{head}"
        yield from self.small()
        yield f"\n## One collection of {ELEMENTS:,} elements\n\nMemory is the growth of a process while it is filled, in bytes.\n\n{head}"
        yield from self.large()
        if not self.is_alone:
            yield f"\n## Updates with three copies, beside a SET\n\nThere are {FIELDS:,} keys or fields when a run begins, and P commands per pipeline."
            yield "\n| | SET | the update |\n|---|---|---|"
            yield from self.replicated()


def latency(server: Server, *words: str) -> float:
    """The median time of a command on a new connection, at all nodes in turn, in microseconds."""
    times = []
    for port in server.ports * 100:
        began = time.perf_counter()
        ask(port, *words)
        times.append(time.perf_counter() - began)
    return statistics.median(times) * 1e6


def main() -> None:
    """Prints the tables, and writes them if there is a file."""
    directory, runs, only, alone, out = sys.argv[1:]
    try:
        pattern = re.compile(only)
    except re.error as error:
        sys.exit(f"--only needs a regular expression: {error}")
    lines = []
    with Servers(Path(directory), core=0, threads=None) as pool:
        for line in Bench(pool, int(runs), pattern, bool(alone)).report():
            print(line, flush=True)
            lines.append(line)
    if out:
        Path(out).write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
