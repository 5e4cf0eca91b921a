"""The measurements of scripts/storage_bench.sh, in the current directory. The argument names the parts, or is empty for all."""

import functools
import inspect
import itertools
import os
import random
import signal
import statistics
import sys
import time
from collections.abc import Iterator

from measure.basics import ask, machine, redis_version
from measure.storage import PIPELINE, Connection, Node, ascending, at_random, benchmark_sets, running, single_server, write_all, write_paced

# A row of a table; the first has the headings.
Row = list[str]

SERVERS = {0: "redis-server", 1: "ringkv", 3: "ringkv, three copies"}
LOG = "--dir . --appendonly yes --appendfsync everysec"
MILLION = 1_000_000
PER_SECOND = 100_000
LIMIT = 100 << 20
EVICTING = f"--maxmemory {LIMIT} --maxmemory-policy allkeys-lru"


def log() -> Iterator[Row]:
    """SETs per second of redis-benchmark on 100,000 keys, at one node with `appendonly yes`: medians of five runs in turn."""
    yield ["clients", "per pipeline", f"Valkey {redis_version(os.environ['VALKEY'])}", "ringkv", "ratio"]
    with single_server(os.environ["VALKEY"]) as valkey, single_server(os.environ["RINGKV_BIN"]) as ringkv:
        for clients, pipeline, count in ((50, 1, 150_000), (50, 16, 600_000), (1, 1, 20_000), (1, 16, 200_000)):
            runs = [[benchmark_sets(node, clients, pipeline, count) for node in (valkey, ringkv)] for _ in range(5)]
            theirs, ours = map(statistics.median, zip(*runs, strict=True))
            yield [str(clients), str(pipeline), f"{theirs:,.0f}", f"{ours:,.0f}", f"{ours / theirs:.2f}"]


def throughput() -> Iterator[Row]:
    """SETs of 100,000 keys from 50 connections, 64 per pipeline: medians of three runs, in millions per second.

    With two cores the disk's thread has to share the client's, which slows the client. So the last column is how many SETs the
    serving thread does in a second of its processor time in that run, beside the same without a disk."""
    yield ["", "no disk", "everysec, all on one core", "everysec, the disk's thread on another core", "the serving thread alone"]
    pipelines, cores = at_random(100_000), sorted(os.sched_getaffinity(0))

    def rates(node: Node, disk_core: int, count: int) -> list[float]:
        node.pin(cores[0], disk_core)
        began, busy = time.monotonic(), node.cpu_seconds(main_only=True)
        write_all(node, itertools.islice(pipelines, count // PIPELINE))
        return [count / seconds / MILLION for seconds in (time.monotonic() - began, node.cpu_seconds(main_only=True) - busy)]

    os.sched_setaffinity(0, cores[-1:])
    for nodes, count in ((0, MILLION), (1, 5 * MILLION)):
        with running(nodes) as [plain], running(nodes, LOG) as [logging]:
            setups = ((plain, cores[0]), (logging, cores[0]), (logging, cores[1 % len(cores)]))
            runs = [[rate for node, core in setups for rate in rates(node, core, count)] for _ in range(3)]
        base, base_alone, shared, _, apart, alone = map(statistics.median, zip(*runs, strict=True))
        pairs = ((shared, base), (apart, base), (alone, base_alone))
        yield [SERVERS[nodes], f"{base:.2f}", *(f"{rate:.2f} ({rate / without:.2f})" for rate, without in pairs)]
    os.sched_setaffinity(0, cores)


def room_of(nodes: int) -> Row:
    """A row of `room`."""
    keys, sizes = 2 * MILLION, []
    with running(nodes, LOG + ("" if nodes else " --rdbcompression no")) as [node]:
        write_all(node, ascending(0, keys))
        time.sleep(0.2)  # A rewrite may be about to begin.
        node.wait_until("aof_rewrite_in_progress", "0")
        ask(node.port, "BGREWRITEAOF")
        node.wait_until("aof_rewrite_in_progress", "0")
        base = node.disk_bytes()
        write_all(node, itertools.chain(ascending(0, keys), ascending(0, keys)), lambda: sizes.append(node.disk_bytes()))
    return [SERVERS[nodes], f"{base / keys:.0f}", f"{max(sizes) / keys:.0f} ({max(sizes) / base:.2f})"]


def room() -> Iterator[Row]:
    """Bytes on disk per key, of two million keys, without compression."""
    yield ["", "snapshot", "most while all keys are overwritten twice"]
    yield from map(room_of, (0, 1))


def start() -> Iterator[Row]:
    """Seconds from the start of a killed node until it serves and counts. The page cache is not emptied."""
    yield ["", "keys", "seconds"]
    for nodes, keys in ((0, 10 * MILLION), (1, 10 * MILLION), (3, MILLION)):
        with running(nodes, LOG) as [node, *_]:
            write_all(node, ascending(0, keys))
            time.sleep(1)  # The last writes reach the log.
            node.wait_until("aof_rewrite_in_progress", "0")
            node.kill()
            began = time.monotonic()
            node.start()
            node.wait_until("loading", "0")
            seconds = time.monotonic() - began
            yield [SERVERS[nodes], f"{ask(node.port, 'DBSIZE'):,}", f"{seconds:.1f}"]


def longest_turn(nodes: int, settings: str, saves: bool) -> str:
    """A cell of `turns`."""
    with running(nodes, settings) as [node]:
        write_all(node, ascending(0, MILLION))
        time.sleep(1.5)  # A rewrite may be about to begin, and eviction catches up.
        node.wait_until("aof_rewrite_in_progress", "0")
        operator, busy = Connection(node), [node.cpu_seconds(main_only=True)]
        operator.socket.sendall(b"BGREWRITEAOF\r\n" if saves else b"")
        pipelines = ascending(MILLION, MILLION + 2 * PER_SECOND)
        times = write_paced(node, pipelines, PER_SECOND, lambda: busy.append(node.cpu_seconds(main_only=True)), every=1)
    return f"{1e3 * max(later - earlier for earlier, later in itertools.pairwise(busy)):.1f} / {times[-1]:.1f}"


def turns() -> Iterator[Row]:
    """Pipelines of 64 SETs, at 100,000 new keys per second after a million, in ms: the most processor time that the serving thread
    takes from one reply to the next / the longest round trip, which includes the waits of client and server for a core."""
    yield ["", "no disk, no limit", "everysec", "everysec and a snapshot", "eviction"]
    for nodes in (0, 1):
        cases = (("", False), (LOG, False), (LOG, True), (EVICTING, False))
        yield [SERVERS[nodes], *(longest_turn(nodes, settings, saves) for settings, saves in cases)]


def new_keys(nodes: int, settings: str) -> tuple[float, list[int], int]:
    """The percent of a core that each node takes for new keys, samples of resident memory, and the keys held at the end."""
    seconds, samples = 3, []
    with running(nodes, settings) as cluster:
        node = cluster[0]
        write_all(node, ascending(0, MILLION))
        time.sleep(1.5)  # Eviction catches up with that, and the buffers of its connections go back to the system.
        before = sum(node.cpu_seconds() for node in cluster)
        write_paced(node, ascending(MILLION, MILLION + seconds * PER_SECOND), PER_SECOND, lambda: samples.append(node.resident_bytes()))
        percent = 100 * (sum(node.cpu_seconds() for node in cluster) - before) / seconds / len(cluster)
        return percent, samples, int(str(ask(node.port, "DBSIZE")))


def eviction() -> Iterator[Row]:
    """100,000 new keys per second with allkeys-lru at 100 MiB. Memory is in percent of that, time in percent of a core per node."""
    yield ["", "resident memory", "keys held", "processor time", "without a limit", "difference"]
    for nodes, name in SERVERS.items():
        (percent, samples, keys), (base, _, _) = new_keys(nodes, EVICTING), new_keys(nodes, "")
        resident = f"{100 * min(samples) / LIMIT:.0f} to {100 * max(samples) / LIMIT:.0f}"
        yield [name, resident, f"{keys:,}", f"{percent:.1f}", f"{base:.1f}", f"{percent - base:.1f}"]


def hits() -> Iterator[Row]:
    """Percent of hits in a cache of 12 MiB, for the second of two million reads of a million keys (Zipf, 0.9)."""
    yield ["", "policy", "hits", "keys held", "exact LRU with as many keys"]
    weights = [rank**-0.9 for rank in range(1, MILLION + 1)]
    keys = [b"key:%012d" % key for key in random.Random(1).choices(range(MILLION), weights, k=2 * MILLION)]
    for policy, (nodes, name) in itertools.product(("allkeys-lru", "allkeys-lfu"), SERVERS.items()):
        with running(nodes, f"--maxmemory 12mb --maxmemory-policy {policy}") as cluster:
            turns_of_nodes = zip(itertools.cycle(map(Connection, cluster)), range(0, len(keys), 200))
            counts = [connection.read_through(keys[at : at + 200]) for connection, at in turns_of_nodes]
            held = int(str(ask(cluster[0].port, "DBSIZE")))
        exact = functools.lru_cache(held)(len)
        sum(map(exact, keys[:MILLION]))
        before = exact.cache_info().hits
        sum(map(exact, keys[MILLION:]))
        measured, expected = sum(counts[len(counts) // 2 :]), exact.cache_info().hits - before
        yield [name, policy, f"{100 * measured / MILLION:.1f}", f"{held:,}", f"{100 * expected / MILLION:.1f}"]


def main() -> None:
    """Prints a table for each part."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parts = {part.__name__: part for part in (log, throughput, room, start, turns, eviction, hits)}
    wanted = sys.argv[1].split(",") if sys.argv[1] else list(parts)
    if unknown := set(wanted) - set(parts):
        sys.exit(f"there is no part {unknown.pop()}; choose from {', '.join(parts)}")
    print(f"# Disk and eviction\n\nWritten by `scripts/storage_bench.sh` on {machine()}, beside redis-server {redis_version()}.")
    for name in wanted:
        print(f"\n## {name.capitalize()}\n\n{inspect.getdoc(parts[name])}\n")
        for number, row in enumerate(parts[name]()):
            print(f"| {' | '.join(row)} |" + ("" if number else "\n" + "|---" * len(row) + "|"), flush=True)


if __name__ == "__main__":
    main()
