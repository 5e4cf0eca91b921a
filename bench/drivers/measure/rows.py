"""The rows of scripts/bench.sh: for each the load, the ringkv cluster, the peer that it is compared with, the goals and the floor."""

from dataclasses import dataclass, replace

from measure.basics import SLOTS
from measure.load import KEYS_PER_SLOT, Load
from measure.servers import Redis, Ringkv

FEW_KEYS, KEYS, MANY_KEYS, LARGE_VALUES = 10_000, 100_000, 2_000_000, 1_000
# Skew of the rows that have one, as in the Yahoo! Cloud Serving Benchmark.
ZIPF = 0.99


@dataclass(frozen=True)
class Row:
    """One kind of load, and the goals of ringkv compared with its peer."""

    title: str
    ringkv: Ringkv
    load: Load
    peer: Redis | Ringkv | None
    # The load of the peer, if it is different.
    peer_load: Load | None = None
    # Goals: the ratio of processor time at most, the ratio of throughput at least.
    cpu_goal: float | None = None
    rps_goal: float | None = None
    # The floor: with --gate, a larger ratio of processor time is an error.
    cpu_floor: float | None = None

    def name(self) -> str:
        """The name that --rows searches and --list prints."""
        return f"{self.title}, P={self.load.pipeline}, {self.keys_text()} keys"

    def keys_text(self) -> str:
        """The number of keys as text."""
        keys = KEYS_PER_SLOT * SLOTS if self.load.benchmark == "cluster" else self.load.keys
        return f"{keys // 1_000_000}M" if keys >= 1_000_000 else f"{keys / 1000:.0f}k"


@dataclass(frozen=True)
class Group:
    """Rows of one table."""

    title: str
    # A sentence for readers of the table.
    text: str
    rows: list[Row]


ALONE, REPLICATED, SHARDED = Redis(), Redis(replicas=2), Redis(primaries=3)
ONE = Ringkv(1, 1, 1, 1)
THREE, THREE_R2 = Ringkv(3, 3, 2, 1), Ringkv(3, 3, 2, 2)
# Default installations: not pinned to a core, and with the default number of worker threads.
ALONE_INSTALLED, VALKEY_INSTALLED = Redis(is_unpinned=True), Redis(is_unpinned=True, is_valkey=True)
ONE_INSTALLED = Ringkv(1, 1, 1, 1, is_unpinned=True, threads=None)
THREE_INSTALLED = Ringkv(3, 3, 2, 1, is_unpinned=True, threads=None)
THREE_SINGLE_THREADED = replace(THREE_INSTALLED, threads=1)
ONE_OF_THREE_DEAD = replace(THREE_INSTALLED, dead=1)
FIVE, FIVE_R2, FIVE_SINGLE = Ringkv(5, 3, 2, 1), Ringkv(5, 3, 2, 2), Ringkv(5, 1, 1, 1)


def one_node() -> list[Row]:
    """Rows of a single node."""
    rows = []
    for pipeline, keys, goals, rps_goal, floor in (
        (1, FEW_KEYS, (0.90, 0.90), 1.0, 1.0),
        (1, KEYS, (0.90, 0.90), 1.0, 1.0),
        (16, FEW_KEYS, (0.58, 0.50), 1.4, 0.75),
        (16, KEYS, (0.58, 0.50), 1.4, 0.75),
    ):
        for command, goal in zip(("get", "set"), goals):
            load = Load(command, pipeline, keys)
            rows.append(Row(command.upper(), ONE, load, ALONE, cpu_goal=goal, rps_goal=rps_goal, cpu_floor=floor))
    control = Load("set", 16, KEYS, benchmark="plain")
    rows += [
        Row("SET, by redis-benchmark", ONE, control, ALONE, cpu_goal=0.50, rps_goal=1.4, cpu_floor=0.75),
        Row("GET and SET 50:50, Zipf keys", ONE, Load("mix", 1, KEYS, zipf=ZIPF), ALONE),
        Row("GET and SET 50:50, Zipf keys", ONE, Load("mix", 16, KEYS, zipf=ZIPF), ALONE),
        Row("MGET of 100 keys", ONE, Load("mget", 1, KEYS), ALONE),
    ]
    for command in ("set", "get"):
        rows.append(Row(f"{command.upper()}, values of 1 KB", ONE, Load(command, 16, FEW_KEYS, 1024), ALONE))
    for command in ("set", "get"):
        rows.append(Row(f"{command.upper()}, values of 64 KB", ONE, Load(command, 1, LARGE_VALUES, 65536), ALONE))
    # These rows come last, as their many keys stay in the servers.
    for command in ("set", "get"):
        load = Load(command, 64, MANY_KEYS)
        rows.append(Row(command.upper(), ONE, load, ALONE, cpu_goal=0.40, rps_goal=1.8, cpu_floor=0.4))
    return rows


def three_nodes() -> list[Row]:
    """Rows of three nodes with three copies. The peer has one copy."""
    rows = []
    for at_all_nodes, where in ((False, "at one node"), (True, "at all three nodes")):
        for pipeline, goal, floor in ((1, 1.6, 2.0), (16, 1.5, 1.8)):
            load = Load("set", pipeline, KEYS, at_all_nodes=at_all_nodes)
            rows.append(Row(f"SET W=2 {where}", THREE, load, ALONE, cpu_goal=goal, cpu_floor=floor))
    for pipeline in (1, 16):
        rows.append(Row("GET R=1 at a replica", THREE, Load("get", pipeline, KEYS), ALONE, cpu_floor=1.1 if pipeline == 1 else 0.6))
    for pipeline in (1, 16):
        load = Load("mix", pipeline, KEYS, zipf=ZIPF, at_all_nodes=True)
        rows.append(Row("GET R=1, SET W=2 50:50, Zipf keys, at all nodes", THREE, load, ALONE))
    rows.append(Row("MGET R=1 of 100 keys across slots", THREE, Load("mget", 1, KEYS), ALONE))
    return rows


def quorum_reads() -> list[Row]:
    """Rows with R=2, which redis-server does not have."""
    rows = []
    for pipeline in (1, 16):
        rows.append(Row("GET R=2 at a replica", THREE_R2, Load("get", pipeline, KEYS), None))
    for pipeline in (1, 16):
        rows.append(Row("GET R=2 at a node without a copy", FIVE_R2, Load("get", pipeline, KEYS, slots="none"), None))
    for pipeline in (1, 16):
        load = Load("mix", pipeline, KEYS, zipf=ZIPF, at_all_nodes=True)
        rows.append(Row("GET R=2, SET W=2 50:50, Zipf keys, at all nodes", THREE_R2, load, None))
    return rows


def through_another() -> list[Row]:
    """Rows in which the coordinator has no copy of the keys, so that it has to send requests to other nodes."""
    rows = []
    for title, kind, command, goals in (
        ("GET R=1", FIVE, "get", (1.2, 0.85)),
        ("SET of one copy", FIVE_SINGLE, "set", (1.2, 0.85)),
        ("SET N=3 W=2", FIVE, "set", (None, None)),
    ):
        for pipeline, goal in zip((1, 16), goals):
            rows.append(Row(f"{title} at a node without a copy", kind, Load(command, pipeline, KEYS, slots="none"), ALONE, cpu_goal=goal))
    rows.append(Row("MGET R=1 of 100 keys across slots", FIVE, Load("mget", 1, KEYS), ALONE))
    return rows


def beside_replicas() -> list[Row]:
    """Rows in which the peer has three copies, too."""
    rows = []
    for pipeline, cpu_goal, rps_goal in ((1, 0.85, 1.0), (16, 0.50, 1.5)):
        load = Load("set", pipeline, KEYS)
        rows.append(Row("SET W=2; SET that no replica acknowledges", THREE, load, REPLICATED, cpu_goal=cpu_goal, rps_goal=rps_goal))
    for pipeline, title, cpu_goal, rps_goal in (
        (1, "SET W=2; SET and WAIT 1 in one write", 0.80, 1.0),
        (16, "SET W=2; 16 SETs and one WAIT 1", 0.45, 1.8),
    ):
        load = Load("set", pipeline, KEYS)
        rows.append(Row(title, THREE, load, REPLICATED, replace(load, wait=1), cpu_goal=cpu_goal, rps_goal=rps_goal))
    return rows


def beside_cluster() -> list[Row]:
    """Rows with clients that send each request to the primary of its key."""
    rows = []
    for command, text in (("set", "SET W=2"), ("get", "GET R=1")):
        for pipeline in (1, 16):
            load = Load(command, pipeline, KEYS, benchmark="cluster")
            rows.append(Row(f"{text}, by redis-benchmark --cluster", replace(THREE, client_view="cluster"), load, SHARDED))
    return rows


def as_installed() -> list[Row]:
    """Rows of default installations, compared with redis-server or with one worker thread per node."""
    rows = []
    for pipeline, goal in ((1, 1.6), (16, 1.4)):
        for at_all_nodes, where in ((False, "at one node"), (True, "at all three nodes")):
            load = Load("set", pipeline, KEYS, at_all_nodes=at_all_nodes)
            rows.append(Row(f"SET W=2 {where}", THREE_INSTALLED, load, ALONE_INSTALLED, cpu_goal=goal))
            title = f"SET W=2 {where}; the same with one worker thread per node"
            rows.append(Row(title, THREE_INSTALLED, load, THREE_SINGLE_THREADED, cpu_goal=1.1))
    for command in ("get", "set"):
        for pipeline in (1, 16):
            rows.append(Row(f"{command.upper()}, one node", ONE_INSTALLED, Load(command, pipeline, KEYS), ALONE_INSTALLED))
    return rows


def one_of_three_dead() -> list[Row]:
    """Rows in which one of three nodes is down."""
    rows = []
    for command, text in (("set", "SET W=2"), ("get", "GET R=1")):
        for pipeline in (1, 16):
            load = Load(command, pipeline, KEYS, at_all_nodes=True)
            rows.append(Row(f"{text} at both nodes that are left", ONE_OF_THREE_DEAD, load, ALONE_INSTALLED))
    return rows


def beside_valkey() -> list[Row]:
    """Rows in which the peer is Valkey."""
    rows = []
    for command in ("get", "set"):
        for pipeline in (1, 16):
            rows.append(Row(f"{command.upper()}, one node", ONE_INSTALLED, Load(command, pipeline, KEYS), VALKEY_INSTALLED))
    for pipeline in (1, 16):
        load = Load("set", pipeline, KEYS, at_all_nodes=True)
        rows.append(Row("SET W=2 at all three nodes", THREE_INSTALLED, load, VALKEY_INSTALLED))
    return rows


GROUPS = [
    Group("One node", "ringkv: one node. Peer: redis-server.", one_node()),
    Group(
        "Three nodes beside one redis-server",
        "ringkv: three nodes, N=3 W=2 R=1. Peer: redis-server with one copy. CPU: of all processes.",
        three_nodes(),
    ),
    Group(
        "Through a node without a copy",
        "ringkv: five nodes, and keys of which the asked node has no copy (MGET: all keys). Peer: redis-server with one copy. "
        "CPU: of all processes.",
        through_another(),
    ),
    Group(
        "Quorum reads",
        "No Redis does this.",
        quorum_reads(),
    ),
    Group(
        "Three copies on both sides",
        "ringkv: three nodes, N=3 W=2. Peer: redis-server with two replicas, CPU of all three processes. WAIT is not counted as "
        "an operation; ringkv's SET waits for a second copy anyway.",
        beside_replicas(),
    ),
    Group(
        "Clients that know the slots",
        "ringkv: three nodes, N=3 W=2 R=1. Peer: a Redis Cluster of three primaries with one copy of each key. "
        "redis-benchmark --cluster asks the primary of each key on both sides.",
        beside_cluster(),
    ),
    Group(
        "As installed",
        "Threads as a file without `worker_threads` gives them: the system places all processes and the load on any "
        "core, and each node has the default number of worker threads. Peer: redis-server, placed alike; or, where the load says so, "
        "the same cluster with one worker thread per node.",
        as_installed(),
    ),
    Group(
        "As installed, one of three nodes dead",
        "The same after one node was killed. CPU: of the two that are left. Peer: redis-server with one copy.",
        one_of_three_dead(),
    ),
    Group(
        "As installed, beside Valkey",
        "Peer: valkey-server, without persistence and with one copy.",
        beside_valkey(),
    ),
]
