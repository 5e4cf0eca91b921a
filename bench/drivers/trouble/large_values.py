"""One replica of a large collection fails while clients add to it."""

import time
from collections.abc import Callable, Iterator

from trouble.clients import Replies, fill, steady_clients
from trouble.cluster import Cluster, running
from trouble.data_types import COLLECTIONS, Collection
from trouble.plan import POLL_SECONDS, Figure, Plan, Row, until

TYPES = ("list", "hash", "zset", "stream")
KEY = "large"
# A collection holds 500 MB at most, and the clients need room for what they add.
VALUE_BYTES = 475_000_000
ELEMENT_BYTES = 1000
ELEMENTS_PER_FILL = 10
FILLERS = 32
ROUND_TRIP_MS = 2
WRITERS = 2
WRITER_PAUSE_SECONDS = 0.005
PAUSE_SECONDS = 2
# The period over which a rate is measured.
WINDOW_SECONDS = 1


def pause(cluster: Cluster, node: int) -> int:
    """The node stands still for a while."""
    with cluster.paused(node):
        time.sleep(PAUSE_SECONDS)
    return node


def restart(cluster: Cluster, node: int) -> int:
    """The node stops in order, and starts from its directory."""
    cluster.stop(node)
    cluster.start(node)
    return node


# Each returns the node that has to catch up. They happen in this order.
FAULTS: dict[str, Callable[[Cluster, int], int]] = {"pause": pause, "restart": restart, "replace": Cluster.replace}


class LargeValue:
    """A collection, and how long it has to be."""

    def __init__(self, cluster: Cluster, collection: Collection, size: int) -> None:
        self.cluster = cluster
        self.collection = collection
        self.first, self.second, _ = cluster.replicas(KEY)
        commands = size // collection.copies // ELEMENT_BYTES // ELEMENTS_PER_FILL
        fill([cluster.port(self.first)] * FILLERS, collection.command(KEY, ELEMENTS_PER_FILL, ELEMENT_BYTES), commands)
        self.length = commands * (1 if collection.has_entries else ELEMENTS_PER_FILL)
        self.check_lengths()
        cluster.reset_peaks()
        self.calm_bytes = cluster.peak_bytes()

    def length_at(self, node: int) -> int:
        """With R = 1, a replica that is ready replies from its own copy."""
        return self.cluster.number(node, self.collection.length, KEY)

    def check_lengths(self) -> None:
        """Waits until each node shows exactly the acknowledged writes."""
        until(lambda: all(self.length_at(node) == self.length for node in self.cluster.nodes), f"a length is not {self.length:,}")

    def keeps_up(self, node: int, replies: Replies) -> bool:
        """Whether a node has the writes that were acknowledged a moment ago."""
        acknowledged = self.length + len(replies.arrivals)
        time.sleep(POLL_SECONDS)
        return self.cluster.is_ready() and self.length_at(node) >= acknowledged

    def write_through(self, fault: str) -> list[Figure]:
        """Clients of the first replica write before, during and after a fault of the second."""
        self.cluster.reset_peaks()
        ports = [self.cluster.port(self.first)] * WRITERS
        with steady_clients(ports, self.collection.command(KEY, 1, ELEMENT_BYTES), WRITER_PAUSE_SECONDS) as replies:
            until(lambda: bool(replies.arrivals), "no write is acknowledged")
            time.sleep(WINDOW_SECONDS)
            began = time.monotonic()
            behind = FAULTS[fault](self.cluster, self.second)
            until(lambda: self.keeps_up(behind, replies), f"{fault}: the replica is still behind")
            seconds = time.monotonic() - began
            time.sleep(WINDOW_SECONDS - seconds % WINDOW_SECONDS)
        self.length += len(replies.arrivals)
        self.check_lengths()
        before = replies.rate(replies.arrivals[0], began - replies.arrivals[0])
        lowest = min(replies.rate(began + offset, WINDOW_SECONDS) for offset in range(0, int(seconds) + 1, WINDOW_SECONDS))
        return [
            Figure("lowest share of the rate", lowest / before, at_least=0.5),
            Figure("times the memory", self.cluster.peak_bytes() / self.calm_bytes, at_most=2.2),
            Figure("seconds until it keeps up", seconds),
        ]


def large_value(plan: Plan, kind: str) -> Iterator[Row]:
    """Each fault in turn."""
    size = VALUE_BYTES // plan.divisor
    with running(plan, round_trip_ms=ROUND_TRIP_MS) as cluster:
        value = LargeValue(cluster, COLLECTIONS[kind], size)
        for fault in plan.faults:
            yield Row(f"a busy {kind} of {size // 1_000_000} MB, {fault}", value.write_through(fault))
