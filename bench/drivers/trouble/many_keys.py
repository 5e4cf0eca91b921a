"""Many keys have to be repaired, are deleted while a node is down, expire together, or fill the memory."""

import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from measure.basics import VALUE_BYTES, ask, info

from trouble.clients import Connection, fill, pipelines, require_none, send_all, steady_clients
from trouble.cluster import Cluster, running
from trouble.data_types import COLLECTIONS
from trouble.plan import PATIENCE_SECONDS, Failure, Figure, Plan, Row, until

VALUE = "v" * VALUE_BYTES
# The node that fails.
VICTIM = 2

REPAIRED_KEYS = 200_000
FAR_ROUND_TRIP_MS = 50

OUTAGE_MAXMEMORY = 64 << 20
JOB_KEY = "jobs:mail:00000000-0000-0000-0000-#"
JOB_BYTES = 300
JOBS_AT_ONCE = 500
OLD_KEYS = 1000

EXPIRING_KEYS = 5_000_000
KEY_PREFIXES = {"spread": "key:", "tagged": "{tag}:"}
PROBE_PAUSE_SECONDS = 0.005

FULL_MAXMEMORY = 600 << 20
MAXMEMORY_MIN = 4 << 20
# A key has about 2 KB.
FILLERS = {"string": f"SET key:# {'x' * 2000}"} | {name: kind.command("key:#", 5, 400) for name, kind in COLLECTIONS.items()}


def repair(plan: Plan) -> Iterator[Row]:
    """A distant node misses writes for which there are no hints, and then loses its directory."""
    keys = REPAIRED_KEYS // plan.divisor
    with running(plan, "--hint-bytes-max", "0", round_trip_ms=FAR_ROUND_TRIP_MS) as cluster:
        with cluster.paused(VICTIM):
            until(cluster.is_ready, "a paused node still counts as up")
            fill(cluster.ports() * 4, f"SET key:# {VALUE}", keys)
        yield Row(f"{keys:,} keys to repair at {FAR_ROUND_TRIP_MS} ms", [Figure("seconds", cluster.until_it_holds(keys), at_most=15)])
        cluster.restart_empty(VICTIM)
        yield Row(f"{keys:,} keys to copy at {FAR_ROUND_TRIP_MS} ms", [Figure("seconds", cluster.until_it_holds(keys), at_most=15)])


def jobs_come_and_go(jobs: int) -> Iterator[str]:
    """Pipelines that write some jobs, and delete them."""
    for first in range(0, jobs, JOBS_AT_ONCE):
        numbers = range(first, min(first + JOBS_AT_ONCE, jobs))
        yield from pipelines(f"SET {JOB_KEY} {'x' * (JOB_BYTES - len(JOB_KEY))}", numbers)
        yield from pipelines(f"DEL {JOB_KEY}", numbers)


def outage(plan: Plan) -> Iterator[Row]:
    """A node is down while keys that it holds are deleted, and while ten times `maxmemory` of jobs come and go."""
    maxmemory = max(OUTAGE_MAXMEMORY // plan.divisor, MAXMEMORY_MIN)
    jobs = 10 * maxmemory // JOB_BYTES
    with running(plan, "--maxmemory", str(maxmemory)) as cluster:
        fill(cluster.ports(), f"SET kept:# {VALUE}\r\nSET deleted:# {VALUE}", OLD_KEYS)
        cluster.until_it_holds(2 * OLD_KEYS)
        cluster.stop(VICTIM)
        fill(cluster.ports(), "DEL deleted:#", OLD_KEYS)
        rate = jobs / send_all(cluster.ports(), [jobs_come_and_go(jobs)])
        cluster.start(VICTIM)
        seconds = cluster.until_it_holds(OLD_KEYS)
        for node in cluster.nodes:
            if returned := cluster.number(node, "EXISTS", *(f"deleted:{number}" for number in range(OLD_KEYS))):
                raise Failure(f"{returned} deleted keys have returned at node-{node}")
        figures = [Figure("jobs per second", rate), Figure("seconds for its return", seconds)]
        yield Row(f"a node is down for {jobs:,} jobs at `maxmemory {maxmemory >> 20}mb`", figures)


def write_expiring(cluster: Cluster, prefix: str, keys: int) -> float:
    """Writes keys that all expire soon after the last is written, and returns that time. A tenth of them tells how long that takes."""
    seconds = 10 * fill(cluster.ports(), f"SET {prefix}# v", keys // 10)
    for _ in range(3):
        expires_at = time.time() + 1.5 * seconds + 1
        seconds = fill(cluster.ports(), f"SET {prefix}# v PXAT {int(1000 * expires_at)}", keys)
        if time.time() < expires_at:
            return expires_at
    raise Failure("the keys expire before all are written")


def expiry(plan: Plan, kind: str) -> Iterator[Row]:
    """Keys expire in the same millisecond, while clients of each node send PING and SET."""
    keys = EXPIRING_KEYS // plan.divisor
    with running(plan) as cluster:
        expires_at = write_expiring(cluster, KEY_PREFIXES[kind], keys)
        time.sleep(max(0, expires_at - time.time() - 0.5))
        ports = cluster.ports()
        with (
            steady_clients(ports, "", PROBE_PAUSE_SECONDS) as pings,
            steady_clients(ports, f"SET {KEY_PREFIXES[kind]}probe #", PROBE_PAUSE_SECONDS) as sets,
        ):
            cluster.until_it_holds(1)
        figures = [
            Figure("longest PING in ms", 1000 * max(pings.waits), at_most=50),
            Figure("longest SET in ms", 1000 * max(sets.waits)),
            Figure("seconds until they are freed", time.time() - expires_at),
        ]
        yield Row(f"{keys:,} {kind} keys expire together", figures)


def fill_until_refused(port: int, template: str, numbers: range) -> int:
    """Writes keys until one gets OOM, and returns how many were accepted."""
    accepted = 0
    with closing(Connection(port)) as connection:
        for pipeline in pipelines(template, numbers):
            errors = connection.errors_of(pipeline)
            require_none(Counter({error: count for error, count in errors.items() if not error.startswith("OOM")}))
            accepted += pipeline.count("\n") - errors.total()
            if errors:
                return accepted
    raise Failure("far more than `maxmemory` was accepted")


def take_snapshot(port: int) -> None:
    """Has a node take a snapshot, after any that it has begun by itself."""
    until(lambda: info(port, "persistence").get("rdb_bgsave_in_progress") == "0", "a snapshot has not ended")
    ask(port, "SAVE", seconds=PATIENCE_SECONDS)


def memory(plan: Plan, kind: str) -> Iterator[Row]:
    """The nodes are filled and take snapshots, and one copies everything anew."""
    maxmemory = max(FULL_MAXMEMORY // plan.divisor, MAXMEMORY_MIN)
    with running(plan, "--maxmemory", str(maxmemory)) as cluster:
        keys = fill_until_refused(cluster.port(0), FILLERS[kind], range(plan.nodes * maxmemory // len(FILLERS[kind])))
        cluster.until_it_holds(keys)
        with ThreadPoolExecutor(plan.nodes) as threads:
            list(threads.map(take_snapshot, cluster.ports()))
        peak = cluster.peak_bytes()
        cluster.restart_empty(VICTIM)
        cluster.until_it_holds(keys)
        figures = [Figure("times `maxmemory`", max(peak, cluster.peak_bytes()) / maxmemory, at_most=1.25), Figure("keys", keys)]
        yield Row(f"resident memory at `maxmemory {maxmemory >> 20}mb`, {kind}", figures)
