"""Costs that have to follow the work: the memory of a transaction for each key, and the processor time of keys that share a slot."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

from measure.basics import HOST, ask, info

from trouble.clients import fill, pipelines, send_all
from trouble.cluster import COPIES, Cluster, running
from trouble.many_keys import KEY_PREFIXES, MAXMEMORY_MIN, VALUE, VICTIM, write_expiring
from trouble.plan import PATIENCE_SECONDS, Failure, Figure, Plan, Row, until

# As many as BullMQ's drain() of 100,000 jobs uses.
TRANSACTION_KEYS = 600_000
JOB_PREFIX = "jobs:mail:"
DRAIN = f"for number = 0, ARGV[1] - 1 do redis.call('DEL', '{JOB_PREFIX}' .. number) end"
# By then the allocator has returned what the filling has freed.
SETTLE_SECONDS = 3

TAGGED_KEYS = 1_000_000
SCAN_COUNT = 1000
EVICTION_MAXMEMORY = 64 << 20


def drain(cluster: Cluster, keys: int) -> int:
    """A script deletes the keys. Returns how many are left."""
    ask(cluster.port(0), "EVAL", DRAIN, 1, f"{JOB_PREFIX}0", keys, seconds=PATIENCE_SECONDS)
    return 0


def overwrite(cluster: Cluster, keys: int) -> int:
    """MULTI has a SET for each key. Returns how many keys are left."""
    commands = "".join(pipelines(f"SET {JOB_PREFIX}# done", range(keys)))
    send_all(cluster.ports(), [[f"MULTI\r\n{commands}EXEC\r\n"]])
    return keys


TRANSACTIONS: dict[str, Callable[[Cluster, int], int]] = {"drain": drain, "multi": overwrite}


def transaction(plan: Plan, kind: str) -> Iterator[Row]:
    """One transaction writes many small keys."""
    keys = TRANSACTION_KEYS // plan.divisor
    with running(plan) as cluster:
        fill(cluster.ports(), f"SET {JOB_PREFIX}# waiting", keys)
        cluster.until_it_holds(keys)
        time.sleep(SETTLE_SECONDS)
        cluster.reset_peaks()
        before = cluster.peaks()
        began = time.monotonic()
        left = TRANSACTIONS[kind](cluster, keys)
        seconds = time.monotonic() - began
        cluster.until_it_holds(left)
        *others, proposer = sorted((peak - earlier) / keys for peak, earlier in zip(cluster.peaks(), before, strict=True))
        figures = [
            Figure("bytes for each key at the proposer", proposer, at_most=500),
            Figure("at another node", max(others), at_most=500),
            Figure("seconds", seconds),
        ]
        yield Row(f"a transaction of {keys:,} keys, {kind}", figures)


def scan(cluster: Cluster, keys: int) -> None:
    """Lists all keys page by page."""
    cursor = "0"
    found: set[str] = set()
    while True:
        reply: Any = ask(cluster.port(0), "SCAN", cursor, "COUNT", SCAN_COUNT, seconds=PATIENCE_SECONDS)
        cursor, page = reply
        found.update(page)
        if cursor == "0":
            break
    if len(found) != keys:
        raise Failure(f"SCAN has found {len(found):,} of {keys:,} keys")


def back_up(cluster: Cluster) -> None:
    """Takes a backup into the cluster's directory."""
    command = [os.environ["RINGKV_BIN"], "backup", "--addr", f"{HOST}:{cluster.port(0)}", "--to", str(cluster.directory / "backup")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    if done.returncode != 0:
        raise Failure(f"the backup has failed: {done.stderr.strip()}")


def evict(cluster: Cluster, prefix: str, keys: int) -> None:
    """Writes new keys under a limit that holds about half of them, until the nodes have made room."""
    limit = max(EVICTION_MAXMEMORY // cluster.plan.divisor, MAXMEMORY_MIN)
    for port in cluster.ports():
        ask(port, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", limit)
    fill(cluster.ports()[:1], f"SET {prefix}# {VALUE}", keys)
    until(lambda: all(int(info(port, "memory")["used_memory_dataset"]) <= limit for port in cluster.ports()), "a node is above its limit")


def processor_seconds(plan: Plan, prefix: str, keys: int) -> dict[str, float]:
    """The processor time of all nodes for each step in the life of keys with this prefix."""
    with running(plan) as cluster:
        seconds = {}

        def measure(name: str, step: Callable[[], object]) -> None:
            before = cluster.cpu_seconds()
            step()
            seconds[name] = cluster.cpu_seconds() - before

        measure("writing", lambda: (fill(cluster.ports(), f"SET {prefix}# {VALUE}", keys), cluster.until_it_holds(keys)))
        measure("SCAN", lambda: scan(cluster, keys))
        measure("backup", lambda: back_up(cluster))
        cluster.restart_empty(VICTIM)
        measure("copying", lambda: cluster.until_it_holds(keys))
        expires_at = write_expiring(cluster, prefix, keys)
        time.sleep(max(0, expires_at - time.time()))
        measure("expiry", lambda: cluster.until_it_holds(0))
        measure("eviction", lambda: evict(cluster, prefix, keys))
        return seconds


def tag(plan: Plan) -> Iterator[Row]:
    """The same work with keys in all slots and in one. Only so many nodes take part as keep a slot."""
    keys = TAGGED_KEYS // plan.divisor
    plan = replace(plan, nodes=COPIES)
    spread = processor_seconds(plan, KEY_PREFIXES["spread"], keys)
    tagged = processor_seconds(plan, KEY_PREFIXES["tagged"], keys)
    figures = [Figure(step, tagged[step] / spread[step], at_most=1.5) for step in spread if spread[step] > 0]
    yield Row(f"{keys:,} keys under one hash tag: times the processor time without it", figures)
