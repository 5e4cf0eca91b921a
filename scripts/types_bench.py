"""The measurements of scripts/types_bench.sh. Arguments: a temporary directory, the number of runs, and the Markdown file."""

import statistics
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from measure.basics import ask, machine, redis_version
from measure.rows import ALONE_INSTALLED, ONE_INSTALLED, THREE_INSTALLED
from measure.servers import Server, Servers

COMMANDS_PER_RUN = 200_000
SMALL_KEYS = 10_000
ELEMENTS = 1_000_000
ELEMENTS_PER_COMMAND = 500
RUN_SECONDS_MAX = 120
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


def microseconds(server: Server, words: list[str], numbers: int) -> float:
    """Processor time per command in one run of redis-benchmark, which fails on an error reply."""
    command = ["redis-benchmark", "-p", str(server.ports[0]), "-q", "-P", "16", "-n", str(COMMANDS_PER_RUN), "-r", str(numbers)]
    command += [word.replace("#", "__rand_int__") for word in words]
    before = server.cpu_seconds()
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=RUN_SECONDS_MAX)
    return (server.cpu_seconds() - before) / COMMANDS_PER_RUN * 1e6


def row(title: str, figures: list[float]) -> str:
    """A row of a table: redis-server's figure, and the others with their ratios to it."""
    return f"| {title} | {figures[0]:.1f} | " + " | ".join(f"{figure:.1f} ({figure / figures[0]:.2f})" for figure in figures[1:]) + " |"


def times(servers: list[Server], words: list[str], numbers: int, runs: int) -> list[float]:
    """The median processor time of each server. They take turns."""
    results = [[microseconds(server, words, numbers) for server in servers] for _ in range(runs)]
    return [statistics.median(column) for column in zip(*results, strict=True)]


def fill(server: Server, command: str, element: str) -> float:
    """Makes the large collection, and returns by how many bytes per element each process has grown."""
    before = server.resident_bytes()
    for first in range(0, ELEMENTS, ELEMENTS_PER_COMMAND):
        elements = (element.replace("#", f"{number:012}") for number in range(first, first + ELEMENTS_PER_COMMAND))
        ask(server.ports[0], command, "large", *" ".join(elements).split())
    return (server.resident_bytes() - before) / ELEMENTS / len(server.pids)


def report(pool: Servers, runs: int) -> Iterator[str]:
    """The lines of the Markdown file, each when it is measured."""

    def restart() -> list[Server]:
        pool.stop_all_except()
        return [pool.get(ALONE_INSTALLED), pool.get(ONE_INSTALLED), pool.get(THREE_INSTALLED)]

    head = "| | redis-server | ringkv, one node | ringkv, three copies, W = 2 |\n|---|---|---|---|"
    yield f"# Data types\n\nWritten by `scripts/types_bench.sh` on {machine()}, beside redis-server {redis_version()}."
    yield f"\nProcessor time of all server processes per command, in µs (and as a ratio): medians of {runs} runs of {COMMANDS_PER_RUN:,}"
    yield "commands, from 50 clients of one node with 16 per pipeline. `#` is a random number."
    yield f"\n## {SMALL_KEYS:,} small values\n\n{head}"
    servers = restart()
    for command in SMALL:
        yield row(f"`{command}`", times(servers, command.split(), SMALL_KEYS, runs))
    yield row("EVAL of a lock's release", times(servers, ["EVAL", UNLOCK, "1", "k:#", "token"], SMALL_KEYS, runs))
    yield f"\n## One collection of {ELEMENTS:,} elements\n\nMemory is the growth of a process while it is filled, in bytes.\n\n{head}"
    for name, (add, element, commands) in LARGE.items():
        servers = restart()
        yield row(f"memory per element of a {name}", [fill(server, add, element) for server in servers])
        for command in commands:
            yield row(f"`{command}`", times(servers, command.split(), ELEMENTS, runs))


def main() -> None:
    """Prints the tables and writes them."""
    directory, runs, out = sys.argv[1:]
    lines = []
    with Servers(Path(directory), core=0, threads=None) as pool:
        for line in report(pool, int(runs)):
            print(line, flush=True)
            lines.append(line)
    Path(out).write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
