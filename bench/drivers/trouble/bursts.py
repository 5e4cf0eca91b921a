"""Far more requests arrive at once than the nodes can serve within a timeout."""

import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from measure.basics import ask

from trouble.clients import send_all
from trouble.cluster import Cluster, running
from trouble.plan import Failure, Figure, Plan, Row, until

SCRIPT = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"
# Each request has the key a:NUMBER, and all but SET have b:NUMBER, too.
REQUESTS = {
    "scripts": "EVALSHA {sha} 2 a:{a} b:{b}\r\n",
    "transactions": "MULTI\r\nINCR a:{a}\r\nINCR b:{b}\r\nEXEC\r\n",
    "sets": "SET a:{a} {b}\r\n",
}
BURSTS = (100_000, 1_000_000)
BURST_CONNECTIONS = 200
# The loads that a burst is compared with: connections, and the requests that each has in flight.
MODERATE_LOADS = ((30, 10), (15, 200))
MODERATE_REQUESTS = 30_000
# A load chooses among so many numbers for each of its requests, so some requests share a key.
NUMBERS_PER_REQUEST = 4
# Nodes are idle when they use less than this share of a core on average, for so long.
IDLE_SHARE = 0.05
IDLE_SECONDS = 0.5

# A script that declares one key and increments many others, as those do that clean up a job queue.
UNDECLARED_KEYS = 1000
UNDECLARED_SCRIPT = f"for number = 1, {UNDECLARED_KEYS} do redis.call('INCR', KEYS[1] .. number) end"
UNDECLARED_CALLS = 3
PAUSE_SECONDS = 2


class Loads:
    """Sends one kind of request, and remembers the keys."""

    def __init__(self, cluster: Cluster, kind: str) -> None:
        self.cluster = cluster
        self.template = REQUESTS[kind].replace("{sha}", str(ask(cluster.port(0), "SCRIPT", "LOAD", SCRIPT)))
        self.random = random.Random(1)
        self.used: dict[str, set[int]] = {"a": set(), "b": set()}

    def rate(self, count: int, connections: int, depth: int) -> float:
        """Prepares so many requests, sends them, and returns how many were served in a second."""
        drawn = {name: self.random.choices(range(NUMBERS_PER_REQUEST * count), k=count) for name in self.used}
        for name, numbers in drawn.items():
            self.used[name].update(numbers)
        requests = [self.template.format(a=a, b=b) for a, b in zip(drawn["a"], drawn["b"], strict=True)]
        pipelines = ["".join(requests[first : first + depth]) for first in range(0, count, depth)]
        return count / send_all(self.cluster.ports(), [pipelines[first::connections] for first in range(connections)])

    def keys(self) -> int:
        """How many keys have been written."""
        return sum(len(numbers) for name, numbers in self.used.items() if f" {name}:" in self.template)


def is_idle(cluster: Cluster) -> bool:
    """Watches the nodes for a moment."""
    before = cluster.cpu_seconds()
    time.sleep(IDLE_SECONDS)
    return cluster.cpu_seconds() - before < IDLE_SHARE * IDLE_SECONDS * len(cluster.nodes)


def bursts(plan: Plan, kind: str) -> Iterator[Row]:
    """Moderate loads, and then each burst."""
    with running(plan) as cluster:
        loads = Loads(cluster, kind)
        best = max(loads.rate(MODERATE_REQUESTS // plan.divisor, connections, depth) for connections, depth in MODERATE_LOADS)
        for full_count in BURSTS:
            count = full_count // plan.divisor
            rate = loads.rate(count, BURST_CONNECTIONS, count // BURST_CONNECTIONS)
            busy_seconds = until(lambda: is_idle(cluster), "the nodes are not idle") - IDLE_SECONDS
            cluster.until_it_holds(loads.keys())
            best = max(best, rate)
            figures = [
                Figure("per second", rate),
                Figure("share of the best rate", rate / best, at_least=0.7),
                Figure("seconds until idle", busy_seconds, at_most=2),
                Figure("lost links", cluster.lost_links(), at_most=0),
            ]
            yield Row(f"a burst of {count:,} {kind.replace('sets', 'SETs')}", figures)


def undeclared(plan: Plan) -> Iterator[Row]:
    """Each connection calls that script on keys of its own: with all nodes well, and then while one without clients pauses."""
    connections = BURST_CONNECTIONS // min(plan.divisor, 10)
    loads = [[f'EVAL "{UNDECLARED_SCRIPT}" 1 c{number}:\r\n'] * UNDECLARED_CALLS for number in range(connections)]
    with running(plan) as cluster, ThreadPoolExecutor(1) as thread:
        seconds = send_all(cluster.ports(), loads)
        busy_seconds = until(lambda: is_idle(cluster), "the nodes are not idle") - IDLE_SECONDS
        lost_links = cluster.lost_links()
        with cluster.paused(plan.nodes - 1):
            load = thread.submit(send_all, cluster.ports()[:-1], loads)
            time.sleep(PAUSE_SECONDS)
        figures = [
            Figure("per second", connections * UNDECLARED_CALLS / seconds),
            Figure("seconds until idle", busy_seconds, at_most=2),
            Figure("lost links", lost_links, at_most=0),
            Figure("with a pause: share of that rate", seconds / load.result()),
            Figure("seconds until idle after it", until(lambda: is_idle(cluster), "the nodes are not idle") - IDLE_SECONDS),
        ]
        cluster.until_it_holds(connections * UNDECLARED_KEYS)
        counts = {cluster.number(0, "INCRBY", f"c{number}:{key}", 0) for number in range(connections) for key in (1, UNDECLARED_KEYS)}
        if counts != {2 * UNDECLARED_CALLS}:
            raise Failure(f"counters are at {sorted(counts)} after {2 * UNDECLARED_CALLS} calls")
        yield Row(f"{connections} clients whose scripts use {UNDECLARED_KEYS:,} undeclared keys", figures)
