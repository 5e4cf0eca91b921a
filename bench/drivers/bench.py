"""The measurements of scripts/bench.sh: starts the servers of each table, loads them in turn, and writes the results.

A row is one kind of load. Its runs alternate between ringkv and the server that it is compared with, the peer, because the speed of
a machine varies by far more than the difference to be measured. Each pair of runs gives a ratio, and the result is the median of
the ratios. Processor time is user plus system time of all processes of a server, from /proc, divided by the number of operations.
"""

import argparse
import datetime
import re
import signal
import statistics
import sys
from pathlib import Path

from measure.bar_chart import Bar, draw
from measure.basics import CLIENTS, VALUE_BYTES, machine, redis_version
from measure.load import Load, LoadGenerator, chosen_slots
from measure.results import HEADINGS, MEMORY_GOAL, MEMORY_KEYS, Memory, Result, markdown_table
from measure.rows import ALONE, GROUPS, ONE, Group, Row
from measure.servers import Redis, Ringkv, Server, Servers

MEMORY_ROW = f"memory per key, {MEMORY_KEYS // 1_000_000} million keys"


class Bench:
    """The settings, and which keys each server has."""

    def __init__(self, arguments: argparse.Namespace, servers: Servers) -> None:
        self.servers = servers
        self.pairs = arguments.pairs or (3 if arguments.quick else 9)
        self.generator = LoadGenerator(arguments.load, arguments.client_core, 0.5 if arguments.quick else 1.1)
        # What each server was last filled with: the number of keys, the bytes of a value, whether redis-benchmark --cluster wrote them,
        # and the slots to which the keys were limited.
        self.filled: dict[Server, tuple[int, int, bool, list[str]]] = {}

    def group(self, group: Group) -> list[Result]:
        """Measures all rows of a table."""
        print(f"\n{group.title}", flush=True)
        results = []
        for row in group.rows:
            if not self.servers.can_run(row.peer):
                print(f"  {row.name()}: not measured, as there is no valkey-server", flush=True)
                continue
            # No other server should run during the measurement. These two keep running, as the next row often needs them, too.
            self.servers.stop_all_except(row.ringkv, row.peer)
            result = self.row(row)
            results.append(result)
            print(f"  {result.line()}", flush=True)
        return results

    def row(self, row: Row) -> Result:
        """Measures all pairs of runs of a row."""
        ringkv = self.servers.get(row.ringkv)
        peer = self.servers.get(row.peer) if isinstance(row.peer, Redis | Ringkv) else None
        slots = chosen_slots(ringkv, row.load)
        other = (peer, row.peer_load or row.load) if peer else None
        for server, load in filter(None, (other, (ringkv, row.load))):
            self.fill(server, load, slots)
        return Result(row, self.generator.pairs(other, (ringkv, row.load), slots, self.pairs))

    def fill(self, server: Server, load: Load, slots: list[str]) -> None:
        """Fills a server, unless it already has every key of the load with a value of the right length."""
        keys, value_bytes, by_slot, among = self.filled.get(server, (0, 0, False, []))
        wanted = (load.value_bytes, load.benchmark == "cluster", slots)
        if keys < load.keys or (value_bytes, by_slot, among) != wanted:
            self.generator.fill(server, load, slots)
            self.filled[server] = (load.keys, *wanted)

    def memory(self) -> Memory:
        """Measures by how much redis-server and ringkv grow per key, from empty to full."""
        print(f"\n{MEMORY_ROW}", flush=True)
        load = Load("set", 1, MEMORY_KEYS)
        bytes_per_key = []
        for kind in (ALONE, ONE):
            self.servers.stop_all_except()
            server = self.servers.get(kind)
            empty = server.resident_bytes()
            self.generator.fill(server, load, [])
            bytes_per_key.append((server.resident_bytes() - empty) / MEMORY_KEYS)
        memory = Memory(*bytes_per_key)
        print(f"  redis-server {memory.peer:.0f} bytes, ringkv {memory.ringkv:.0f} bytes, ratio {memory.ratio():.2f}", flush=True)
        return memory


# ---- the files ----


def document(arguments: argparse.Namespace, bench: Bench, tables: list[tuple[Group, list[Result]]], memory: Memory | None) -> str:
    """The Markdown document."""
    chart_line = ""
    if arguments.out:
        chart_line = f"\n![CPU per operation of ringkv, as a ratio to its peer]({arguments.out.with_suffix('.svg').name})\n"
    valkey = f", valkey-server {redis_version(arguments.valkey)}" if arguments.valkey else ""
    parts = [f"""# ringkv beside redis-server

Written by `{arguments.command}`.
{chart_line}
* Machine: {machine()}. All servers share one core, the load has another, but for the tables "As installed".
* redis-server {redis_version()}{valkey}, no persistence. ringkv with {arguments.threads} worker thread(s) per node, but for those tables.
* {datetime.date.today().isoformat()}
* {CLIENTS} clients; {VALUE_BYTES}-byte values where no other length is said; all keys present, and drawn at random. P: requests per
  pipeline. A request's latency is the time from its pipeline's write to that pipeline's last reply (redis-benchmark: first reply).
* Medians of {bench.pairs} pairs of runs of {bench.generator.seconds:g} s, the peer and ringkv in turn. CPU: user and system time of all server processes
  together, per operation. Ratios: ringkv to its peer within a pair, in brackets the smallest and the largest.
* Goal: what is to be reached. Floor: what `--gate` insists on."""]
    for group, results in tables:
        rows = markdown_table(HEADINGS, [result.cells() for result in results]) if results else "Not measured: there is no valkey-server."
        parts.append(f"## {group.title}\n\n{group.text}\n\n{rows}")
    if memory:
        text = f"Growth of the process from empty to full: 16-byte keys, {VALUE_BYTES}-byte values, one node, nothing expires."
        parts.append(f"## Memory\n\n{text}\n\n{memory.table()}")
    return "\n\n".join(parts) + "\n"


def chart(tables: list[tuple[Group, list[Result]]], memory: Memory | None) -> str:
    """The bar chart of the processor time ratios and of the memory ratio."""
    groups = [(group.title, [bar(result) for result in results if result.cpu_ratios()]) for group, results in tables]
    if memory:
        groups.append(("Memory", [Bar(f"resident {MEMORY_ROW}", memory.ratio(), MEMORY_GOAL, memory.is_kept())]))
    subtitle = "Server CPU per operation of ringkv over that of its peer, each row's in the same run. 1: alike; shorter is better."
    return draw("ringkv beside redis-server", subtitle, groups)


def bar(result: Result) -> Bar:
    """The bar of a row."""
    return Bar(result.row.name(), statistics.median(result.cpu_ratios()), result.row.cpu_goal, result.cpu_kept())


def summary(tables: list[tuple[Group, list[Result]]], memory: Memory | None) -> list[str]:
    """Prints how many goals are reached and which are missed. Returns the rows that miss their floor."""
    results = [(f"{group.title}: {result.row.name()}", result) for group, results in tables for result in results]
    goals = [(f"{name}, CPU", result.cpu_kept()) for name, result in results]
    goals += [(f"{name}, throughput", result.rps_kept()) for name, result in results]
    floors = [(name, result.floor_kept()) for name, result in results]
    if memory:
        goals.append((MEMORY_ROW, memory.is_kept()))
        floors.append((MEMORY_ROW, memory.floor_kept()))
    set_goals = [name for name, kept in goals if kept is not None]
    missed_goals = [name for name, kept in goals if kept is False]
    print(f"\n{len(set_goals) - len(missed_goals)} of {len(set_goals)} goals reached")
    for name in missed_goals:
        print(f"  missed: {name}")
    return [name for name, kept in floors if kept is False]


# ---- the run ----


def chosen(pattern: str | None) -> list[Group]:
    """The tables with only the matching rows. The pattern is searched in `TITLE OF THE TABLE: NAME OF THE ROW`."""
    if pattern is None:
        return GROUPS
    wanted = re.compile(pattern, re.IGNORECASE)
    groups = []
    for group in GROUPS:
        rows = [row for row in group.rows if wanted.search(f"{group.title}: {row.name()}")]
        groups += [Group(group.title, group.text, rows)] if rows else []
    return groups


def with_memory(pattern: str | None) -> bool:
    """Whether the pattern selects the memory row."""
    return pattern is None or bool(re.search(pattern, MEMORY_ROW, re.IGNORECASE))


def parse_arguments() -> argparse.Namespace:
    """The command line, as bench.sh writes it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--list", action="store_true")
    parser.add_argument("--rows")
    parser.add_argument("--load", type=Path)
    parser.add_argument("--directory", type=Path)
    parser.add_argument("--server-core", type=int)
    parser.add_argument("--client-core", type=int)
    parser.add_argument("--threads", type=int, default=1)
    parser.add_argument("--valkey", type=Path, help="a valkey-server; without it nothing is measured beside one")
    parser.add_argument("--pairs", type=int)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--gate", action="store_true")
    parser.add_argument("--out", type=Path)
    parser.add_argument("--command")
    return parser.parse_args()


def main() -> int:
    """Measures and writes the results. Returns 1 if a floor is missed and --gate is given."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    arguments = parse_arguments()
    groups = chosen(arguments.rows)
    if not groups and not with_memory(arguments.rows):
        sys.exit(f"no row matches '{arguments.rows}'; --list shows all")
    if arguments.list:
        names = [f"{group.title}: {row.name()}" for group in groups for row in group.rows]
        print("\n".join(names + ([MEMORY_ROW] if with_memory(arguments.rows) else [])))
        return 0
    with Servers(arguments.directory, arguments.server_core, arguments.threads, arguments.valkey) as servers:
        bench = Bench(arguments, servers)
        tables = [(group, bench.group(group)) for group in groups]
        memory = bench.memory() if with_memory(arguments.rows) else None
    text = document(arguments, bench, tables, memory)
    print(f"\n{text}")
    if arguments.out:
        arguments.out.parent.mkdir(parents=True, exist_ok=True)
        arguments.out.write_text(text)
        arguments.out.with_suffix(".svg").write_text(chart(tables, memory))
        print(f"written to {arguments.out} and {arguments.out.with_suffix('.svg').name}")
    missed = summary(tables, memory)
    if missed:
        print("floors missed:" + "".join(f"\n  {name}" for name in missed))
    return 1 if missed and arguments.gate else 0


if __name__ == "__main__":
    sys.exit(main())
