"""The part of scripts/smoke.sh that tests a running cluster with redis-py, an ordinary client library.

    smoke.py clients --ports PORT...
    smoke.py cluster-view --ports PORT...
    smoke.py kill --victim ID --dir DIR --restart SCRIPT

`clients` tests the plain client and the cluster client with every node. `cluster-view` tests only the cluster client.
`kill` kills one node of the cluster with SIGKILL while
clients write to and read from the other nodes, restarts it, and checks that it has every acknowledged write. Prints the expected
and the received value of each failed check, then the number of passed and failed checks. Exits with 1 if any failed.
"""

import argparse
import os
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry

HOST = "127.0.0.1"
# Longest wait for one reply.
REPLY_SECONDS_MAX = 20
# How long a read is repeated: with R = 1 another node may return an old value for a moment.
EVENTUALLY_SECONDS_MAX = 60
EVERY_BYTE = bytes(range(256))


class Failure(Exception):
    """A check failed."""


def expect(what: str, expected: object, got: object) -> None:
    """Raises `Failure` with both values if they differ. Of two lists of equal length it shows only the first differences."""
    if got == expected:
        return
    if isinstance(expected, list) and isinstance(got, list) and len(expected) == len(got):
        places = [i for i, (one, other) in enumerate(zip(expected, got)) if one != other]
        what = f"{what}: {len(places)} of {len(got)} differ, the first ones at {places[:3]}"
        expected, got = [expected[i] for i in places[:3]], [got[i] for i in places[:3]]
    raise Failure(f"{what}\n  expected: {shorten(expected)}\n  got:      {shorten(got)}")


def shorten(value: object) -> str:
    """A value as one readable line."""
    text = repr(value)
    return text if len(text) <= 300 else f"{text[:300]}... ({len(text)} characters)"


def eventually(what: str, expected: object, ask: Callable[[], object]) -> None:
    """Calls `ask` until it returns the expected value. Raises `Failure` after EVENTUALLY_SECONDS_MAX."""
    deadline = time.monotonic() + EVENTUALLY_SECONDS_MAX
    while (got := ask()) != expected and time.monotonic() < deadline:
        time.sleep(0.05)
    expect(what, expected, got)


# ---- plain and cluster clients ----


def plain_client(port: int, **options: object) -> redis.Redis:
    """The plain client with its default settings, except for the timeout."""
    return redis.Redis(HOST, port, socket_timeout=REPLY_SECONDS_MAX, **options)


def no_retry_client(port: int) -> redis.Redis:
    """A plain client that does not retry, so that every failed request is reported."""
    return plain_client(port, retry=Retry(NoBackoff(), 0))


def cluster(ports: Iterable[int]) -> RedisCluster:
    """The cluster client; these are the nodes that it starts with."""
    nodes = [ClusterNode(HOST, port) for port in ports]
    return RedisCluster(startup_nodes=nodes, socket_timeout=REPLY_SECONDS_MAX)


def pairs(prefix: str, count: int) -> dict[str, bytes]:
    """`count` keys with distinct values."""
    return {f"{prefix}:{i}": f"{prefix}-{i}".encode() for i in range(count)}


def check_ping_and_info(ports: list[int]) -> None:
    """Every node replies to PING and sees all others."""
    for port in ports:
        client = plain_client(port)
        expect(f"PING at {port}", True, client.ping())
        ring = client.info("ring")
        expect(f"peers_up at {port}", len(ports) - 1, ring.get("peers_up"))
        expect(f"cluster_enabled at {port}", 0, client.info("cluster").get("cluster_enabled"))


def check_binary_and_ttl(ports: list[int]) -> None:
    """Keys and values may contain any bytes, and other nodes know a key's expiry."""
    first, last = plain_client(ports[0]), plain_client(ports[-1])
    key = b"py:binary:" + EVERY_BYTE
    first.set(key, EVERY_BYTE * 1000, ex=100)
    expect("a binary value of 256,000 bytes at another node", EVERY_BYTE * 1000, last.get(key))
    expect("TTL at another node is within its bounds", True, 90 <= last.ttl(key) <= 100)
    expect("an empty value", b"", first.set("py:empty", b"") and last.get("py:empty"))


def check_pipeline(ports: list[int]) -> None:
    """Replies arrive in the order of the requests, and the commands for one key are executed in order."""
    values = pairs("py:pipeline", 500)
    for port in ports:
        pipe = plain_client(port).pipeline(transaction=False)
        for key, value in values.items():
            pipe.set(key, value + str(port).encode())
            pipe.get(key)
        replies = pipe.execute()
        expect(f"SETs of a pipeline at {port}", [True] * 500, replies[::2])
        expect(f"GETs of a pipeline at {port}", [v + str(port).encode() for v in values.values()], replies[1::2])


def check_error_in_pipeline(ports: list[int]) -> None:
    """After an invalid command, the rest of the pipeline and the connection still work."""
    client = plain_client(ports[0], single_connection_client=True)
    pipe = client.pipeline(transaction=False)
    pipe.set("py:error", 1).execute_command("NOSUCH", "a").get("py:error")
    first, error, last = pipe.execute(raise_on_error=False)
    expect("the commands around a bad one", (True, b"1"), (first, last))
    expect("the bad one", True, isinstance(error, redis.ResponseError) and "unknown command 'NOSUCH'" in str(error))
    expect("the connection afterwards", True, client.ping())


def check_resp3(ports: list[int]) -> None:
    """Clients with RESP2 and RESP3 read the same data."""
    for port in ports:
        three, two = plain_client(port, protocol=3), plain_client(port, protocol=2)
        three.set(f"py:resp3:{port}", "three")
        expect(f"RESP2 at {port} reads what RESP3 wrote", b"three", two.get(f"py:resp3:{port}"))
        expect(f"RESP3 MGET at {port}", [b"three", None], three.mget(f"py:resp3:{port}", "py:none"))
        expect(f"HELLO 3 at {port}", 3, three.execute_command("HELLO", 3).get(b"proto"))


def check_pool(ports: list[int]) -> None:
    """Threads share connection pools, and every thread reads its own writes from its node."""

    def work(number: int) -> list[bytes | None]:
        client = clients[number % len(clients)]
        for i in range(100):
            client.set(f"py:pool:{number}:{i}", f"{number}-{i}")
        return [client.get(f"py:pool:{number}:{i}") for i in range(100)]

    clients = [plain_client(port, max_connections=8) for port in ports]
    with ThreadPoolExecutor(8) as threads:
        for number, got in enumerate(threads.map(work, range(8))):
            expect(f"reads of thread {number}", [f"{number}-{i}".encode() for i in range(100)], got)


def check_multi_key(ports: list[int]) -> None:
    """Multi-key commands accept keys of different slots."""
    values = pairs("py:multi", 200)
    first, last = plain_client(ports[0]), plain_client(ports[-1])
    expect("MSET", True, first.mset(values))
    expect("MGET at another node", list(values.values()), last.mget(list(values)))
    expect("EXISTS", 200, last.exists(*values))
    expect("DEL", 200, last.delete(*values))
    eventually("MGET after DEL", [None] * 200, lambda: first.mget(list(values)))


def check_cluster_client(ports: list[int]) -> None:
    """RedisCluster works from every start node: it writes a thousand keys, which a plain client reads, too."""
    for port in ports:
        client = cluster([port])
        expect(f"nodes that RedisCluster learns from {port}", sorted(ports), sorted(n.port for n in client.get_nodes()))
        values = pairs(f"py:cluster:{port}", 1000)
        for key, value in values.items():
            client.set(key, value)
        expect(f"1000 keys through RedisCluster from {port}", list(values.values()), [client.get(key) for key in values])
        expect("the keys that it lists", sorted(values), sorted(key.decode() for key in client.scan_iter(f"py:cluster:{port}:*", 1000)))
        expect("the same through a plain client", list(values.values()), plain_client(ports[0]).mget(list(values)))
        client.close()


def check_cluster_multi_key(ports: list[int]) -> None:
    """Multi-key commands of RedisCluster: those that it splits by slot, and those for keys with a common hash tag."""
    client = cluster(ports)
    values = pairs("py:nonatomic", 300)
    client.mset_nonatomic(values)
    expect("mget_nonatomic", list(values.values()), client.mget_nonatomic(list(values)))
    tagged = pairs("py:{tag}", 50)
    client.mset(tagged)
    expect("MGET with a hash tag", list(tagged.values()), client.mget(list(tagged)))
    expect("DEL", 300, client.delete(*values))
    eventually("keys after DEL", 0, lambda: client.exists(*values))


def check_cluster_pipeline(ports: list[int]) -> None:
    """RedisCluster splits a pipeline by node and puts the replies back in order."""
    client = cluster(ports[-1:])
    values = pairs("py:clusterpipe", 1000)
    pipe = client.pipeline()
    for key, value in values.items():
        pipe.set(key, value)
        pipe.get(key)
    replies = pipe.execute()
    expect("SETs of a cluster pipeline", [True] * 1000, replies[::2])
    expect("GETs of a cluster pipeline", list(values.values()), replies[1::2])


CLIENT_CHECKS = [
    check_ping_and_info,
    check_binary_and_ttl,
    check_pipeline,
    check_error_in_pipeline,
    check_resp3,
    check_pool,
    check_multi_key,
    check_cluster_client,
    check_cluster_multi_key,
    check_cluster_pipeline,
]


def run_checks(group: str, checks: list[tuple[str, Callable[[], None]]]) -> int:
    """Runs all checks, prints the failed ones and the totals, and returns the number of failures."""
    failed = 0
    for name, check in checks:
        try:
            check()
        except Failure as failure:
            failed += 1
            print(f"FAILED: {name}: {failure}")
        except Exception:  # noqa: BLE001: any other exception of a client is a failed check, too
            failed += 1
            print(f"FAILED: {name} raised an exception\n{traceback.format_exc()}")
    print(f"{group}: {len(checks) - failed} passed, {failed} failed", flush=True)
    return failed


def run_clients(arguments: argparse.Namespace) -> int:
    """Runs the group `clients`."""
    ports = arguments.ports
    return run_checks("clients", [(check.__name__, lambda check=check: check(ports)) for check in CLIENT_CHECKS])


def run_cluster_view(arguments: argparse.Namespace) -> int:
    """Runs the group `cluster-view`."""
    checks = [check_cluster_client, check_cluster_multi_key, check_cluster_pipeline]
    return run_checks("cluster-view", [(check.__name__, lambda check=check: check(arguments.ports)) for check in checks])


# ---- killing a node under load ----

WORKERS_PER_NODE = 3
# Pause of a worker between its rounds: the load has to be steady, not high.
PAUSE_SECONDS = 0.002
BEFORE_KILL_SECONDS = 1.0
WHILE_DEAD_SECONDS = 3.0
# Time limit of a worker, in case the rest of the check hangs.
WORKER_SECONDS_MAX = 120


@dataclass
class Node:
    """A line of the state directory's `nodes` file."""

    id: str
    pid: int
    port: int


def read_nodes(state: Path) -> list[Node]:
    """The nodes that start_cluster.sh recorded."""
    lines = (line.split("\t") for line in (state / "nodes").read_text().splitlines())
    return [Node(id, int(pid), int(port)) for id, pid, _, port in lines]


@dataclass
class Worker:
    """A client of one running node. In each round it writes a new key, overwrites another one, and reads an older key of its own.

    `acknowledged` has the values that later reads must return: the value of each key's last write whose reply was OK.
    """

    number: int
    port: int
    stop: threading.Event
    acknowledged: dict[str, bytes] = field(default_factory=dict)
    # For each failed request: when it began (monotonic seconds), and the error.
    failures: list[tuple[float, str]] = field(default_factory=list)

    def run(self) -> None:
        """Runs rounds until `stop` is set."""
        deadline = time.monotonic() + WORKER_SECONDS_MAX
        round_number = 0
        client = no_retry_client(self.port)
        while not self.stop.is_set() and time.monotonic() < deadline:
            self.attempt(self.write, client, f"kill:{self.number}:{round_number}", str(round_number).encode())
            self.attempt(self.write, client, f"kill:{self.number}:latest", str(round_number).encode())
            self.attempt(self.read, client, f"kill:{self.number}:{round_number // 2}")
            round_number += 1
            time.sleep(PAUSE_SECONDS)

    def attempt(self, action: Callable[..., None], *arguments: object) -> None:
        """Sends one request. Records an error together with the time at which the request began."""
        began = time.monotonic()
        try:
            action(*arguments)
        except (redis.RedisError, OSError, Failure) as error:
            self.failures.append((began, f"{action.__name__} {arguments[1]} at {self.port}: {type(error).__name__}: {error}"))

    def write(self, client: redis.Redis, key: str, value: bytes) -> None:
        """Sends SET and records the value when it is acknowledged."""
        expect("the answer to SET", True, client.set(key, value))
        self.acknowledged[key] = value

    def read(self, client: redis.Redis, key: str) -> None:
        """Reads a key that was written once. If that write was acknowledged, its value must be returned."""
        value = client.get(key)
        if key in self.acknowledged:
            expect(f"the value of {key}", self.acknowledged[key], value)


class NodeFailureTest:
    """Kills a node under load, restarts it, and checks that nothing is lost."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self.state = Path(arguments.dir)
        self.restart = [arguments.restart, "--restart", arguments.victim, "--dir", arguments.dir]
        nodes = read_nodes(self.state)
        self.victim = next(node for node in nodes if node.id == arguments.victim)
        self.living = [node for node in nodes if node is not self.victim]
        self.stop = threading.Event()
        self.workers = [
            Worker(number, node.port, self.stop)
            for number, node in enumerate(self.living * WORKERS_PER_NODE)
        ]
        self.killed_at = 0.0
        # How many keys had been acknowledged just after the kill, and just before the restart.
        self.written_at_kill = 0
        self.written_at_restart = 0

    def run(self) -> None:
        """Runs the workers while the node is killed and restarted."""
        with ThreadPoolExecutor(len(self.workers)) as threads:
            runs = [threads.submit(worker.run) for worker in self.workers]
            try:
                self.kill_and_restart()
            finally:
                self.stop.set()
            for run in runs:
                run.result()

    def kill_and_restart(self) -> None:
        """Kills the node after a while, and restarts it later."""
        time.sleep(BEFORE_KILL_SECONDS)
        os.kill(self.victim.pid, signal.SIGKILL)
        self.killed_at = time.monotonic()
        self.written_at_kill = self.written()
        time.sleep(WHILE_DEAD_SECONDS)
        self.written_at_restart = self.written()
        # The script returns when the node sees its peers and has caught up on every slot.
        done = subprocess.run(self.restart, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=100)
        expect(f"exit code of the restart ({done.stdout}{done.stderr})", 0, done.returncode)

    def written(self) -> int:
        """The number of different keys acknowledged so far."""
        return sum(len(worker.acknowledged) for worker in self.workers)

    def check_run(self) -> None:
        """The load runs to its end, and the node can be restarted."""
        self.run()

    def check_failures(self) -> None:
        """At the other nodes no request failed, except those in flight at the kill: at most one per client."""
        failures = [failure for worker in self.workers for failure in worker.failures]
        after = [text for began, text in failures if began > self.killed_at]
        expect("failed requests that began after the kill", [], after[:5])
        expect("failed requests before it: at most one per client", True, len(failures) <= len(self.workers))

    def check_progress(self) -> None:
        """The other nodes accepted many writes while the node was down; the absence of errors alone does not prove that."""
        expect("many writes while the node was dead", True, self.written_at_restart - self.written_at_kill >= 100)

    def check_peers(self) -> None:
        """Every node sees all others again, and none is still syncing."""
        for node in read_nodes(self.state):
            client = plain_client(node.port)
            eventually(f"peers_up of {node.id}", len(self.living), lambda client=client: client.info("ring").get("peers_up"))
            eventually(f"slots_syncing of {node.id}", 0, lambda client=client: client.info("ring").get("slots_syncing"))

    def check_nothing_lost(self) -> None:
        """The restarted node has the last acknowledged value of every key."""
        acknowledged = {key: value for worker in self.workers for key, value in worker.acknowledged.items()}
        client = plain_client(self.victim.port)
        eventually(
            f"acknowledged writes that {self.victim.id} lacks, of {len(acknowledged)}",
            [],
            lambda: missing_writes(client, acknowledged)[:5],
        )


def missing_writes(client: redis.Redis, acknowledged: dict[str, bytes]) -> list[tuple[str, bytes, bytes | None]]:
    """Key, expected value and found value of each acknowledged write that the node does not return."""
    keys = list(acknowledged)
    missing = []
    for start in range(0, len(keys), 500):
        chunk = keys[start : start + 500]
        found = client.mget(chunk)
        missing += [(key, acknowledged[key], value) for key, value in zip(chunk, found) if value != acknowledged[key]]
    return missing


def run_kill(arguments: argparse.Namespace) -> int:
    """Runs the group `kill`."""
    test = NodeFailureTest(arguments)
    checks = [
        test.check_run,
        test.check_failures,
        test.check_progress,
        test.check_peers,
        test.check_nothing_lost,
    ]
    return run_checks("kill", [(check.__name__, check) for check in checks])


def main() -> int:
    """Runs the group of checks that the command line names. Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    groups = parser.add_subparsers(required=True)
    clients = groups.add_parser("clients")
    clients.add_argument("--ports", type=int, nargs="+", required=True)
    clients.set_defaults(run=run_clients)
    cluster_view = groups.add_parser("cluster-view")
    cluster_view.add_argument("--ports", type=int, nargs="+", required=True)
    cluster_view.set_defaults(run=run_cluster_view)
    kill = groups.add_parser("kill")
    kill.add_argument("--victim", required=True)
    kill.add_argument("--dir", required=True)
    kill.add_argument("--restart", required=True)
    kill.set_defaults(run=run_kill)
    arguments = parser.parse_args()
    return 1 if arguments.run(arguments) else 0


if __name__ == "__main__":
    sys.exit(main())
