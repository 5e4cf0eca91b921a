"""Upgrades the nodes of a running cluster one by one to another release, and downgrades them again, under load.

    upgrade.py --dir DIR --earlier BINARY --later BINARY --restart SCRIPT [--read-quorum R] [--without-rules]

Meanwhile clients of every node use strings, collections, pipelines, transactions, scripts, queues, functions, hash fields that expire,
documents and an index. Some keys are under rules for hash tags, some values are cold, and the earlier release runs a continuous backup.
Their replies are checked at once, and their keys at every node in the end. Then all nodes are stopped and started with the later release,
which must show the same data, and once more with the earlier one. Finally the later release restores the backup into empty nodes.
--read-quorum is that of the cluster (default: 2).
--without-rules leaves out the rules, the cold values and the backup.
scripts/upgrade.sh calls this script, and starts and stops the cluster.
"""

import argparse
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import product
from pathlib import Path

from upgrading.applications import Applications
from upgrading.client import Client, Connection, Reply, UpgradeStatus
from upgrading.cluster import Cluster
from upgrading.documents import DocumentClient
from upgrading.leases import SHORT_LEASE_MS, LeaseClient
from upgrading.storage import Storage
from upgrading.strings import StringClient, miscounted, wrong_values

CLIENTS_PER_NODE = 2
# Pause between two restarts, in which all nodes serve requests.
CALM_SECONDS = 1.0
# For so long, a node that restarts has to catch up under the full load. The earlier release is built without optimisation, so on a busy
# machine it may never keep up with two nodes of the later one.
FULL_LOAD_SECONDS = 10
# How many errors are printed.
SHOWN_MAX = 10
# How many characters of each error are printed.
SHOWN_CHARACTERS_MAX = 400

# The releases that all nodes run one after the other, each as its name and its binary.
Steps = list[tuple[str, str]]


def served_by(clients: list[Client]) -> int:
    """How many requests got a reply that was not an error."""
    return sum(client.served for client in clients)


def short_names(binaries: list[str]) -> str:
    """The names of binaries, with only the beginning of their commits."""
    return ", ".join(Path(binary).name[: len("ringkv-0f53ef3a")] for binary in binaries)


def serve_calmly(storage: Storage | None, running: list[str]) -> None:
    """Lets all nodes serve for a while with these binaries."""
    known_moments = storage.backup.moments() if storage else set()
    time.sleep(CALM_SECONDS)
    if storage:
        storage.observe(running, known_moments)


def replace_all(cluster: Cluster, status: UpgradeStatus, clients: list[Client], steps: Steps, storage: Storage | None) -> None:
    """Replaces each node by the release of the first step, then by that of the next, and so on."""
    count = len(status.ports)
    running = [cluster.earlier] * count
    for (release, binary), node in product(steps, range(count)):
        serve_calmly(storage, running)
        begin, served = time.monotonic(), served_by(clients)
        status.begin_restart(node)
        status.step = f"node-{node + 1} is replaced by the {release} release ({short_names([binary])}) among {short_names(running)}"
        with status.light_load(after_seconds=FULL_LOAD_SECONDS):
            cluster.replace(node, binary)
        running[node] = binary
        status.step = f"all nodes serve with {short_names(running)}"
        status.restarting[node] = False
        took = time.monotonic() - begin
        print(f"  node-{node + 1} runs the {release} release after {took:.1f} s, {served_by(clients) - served} requests served", flush=True)
    serve_calmly(storage, running)


def key_counts(port: int) -> list[Reply]:
    """The number of keys in each database that the clients use."""
    connection = Connection(port)
    counts = [connection.ask("DBSIZE")]
    connection.ask("SELECT", 1)
    counts.append(connection.ask("DBSIZE"))
    connection.close()
    return counts


def save(port: int) -> None:
    """Makes a node write a snapshot."""
    connection = Connection(port)
    connection.ask("SAVE")
    connection.close()


def reopen(cluster: Cluster, release: str, binary: str, check: Callable[[int], list[str]]) -> Iterator[str]:
    """Restarts all nodes at once with a release, and describes what is wrong or missing then."""
    ports = [port for _, _, port in cluster.nodes()]
    # One directory then has all data in a snapshot, and the others have them in logs.
    save(ports[0])
    before = key_counts(ports[0])
    cluster.replace_at_once(binary)
    for port in ports:
        found = check(port)
        if (after := key_counts(port)) != before:
            found.append(f"the databases at port {port} have {after} keys, not {before}")
        yield from (f"{text} (after all nodes were started with the {release} release)" for text in found)
    print(f"  all nodes were stopped, and the {release} release has opened their directories with {before} keys", flush=True)


def run_load(cluster: Cluster, status: UpgradeStatus, clients: list[Client], steps: Steps, storage: Storage | None) -> None:
    """Runs the clients while the nodes are replaced."""
    with ThreadPoolExecutor(len(clients)) as threads:
        runs = [threads.submit(client.run) for client in clients]
        try:
            replace_all(cluster, status, clients, steps, storage)
        finally:
            status.is_over.set()
        for finished in runs:
            finished.result()


def parse_arguments() -> argparse.Namespace:
    """The command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("--dir", "--earlier", "--later", "--restart"):
        parser.add_argument(name, required=True)
    parser.add_argument("--read-quorum", type=int, default=2)
    parser.add_argument("--without-rules", action="store_true")
    return parser.parse_args()


def upgrade(arguments: argparse.Namespace, cleanup: ExitStack) -> list[str]:
    """Runs the upgrade under load, prints what was done, and returns the errors."""
    cluster = Cluster(arguments)
    status = UpgradeStatus([port for _, _, port in cluster.nodes()], arguments.read_quorum)
    strings = [StringClient(number, status) for number in range(CLIENTS_PER_NODE * len(status.ports))]
    applications = Applications(status)
    leases = [LeaseClient(node, status) for node in range(len(status.ports))]
    for lease_client in leases:
        lease_client.load_library()
    documents = [DocumentClient(node, status) for node in range(len(status.ports))]
    for document_client in documents:
        document_client.prepare()
    storage = None if arguments.without_rules else Storage(cluster, status, cleanup)
    clients = [*strings, *leases, *documents, *applications.clients(), *(storage.clients if storage else [])]

    def check_data(port: int) -> list[str]:
        found = [*wrong_values(port, strings), *miscounted(port, strings), *applications.check(port)]
        found += [text for client in documents for text in client.check(port)]
        found += [text for client in leases for text in client.check(port)]
        return found + (storage.check_values(port) if storage else [])

    def check(port: int) -> list[str]:
        return check_data(port) + (storage.check_rules(port) if storage else [])

    steps = [("later", arguments.later), ("earlier", arguments.earlier)]
    run_load(cluster, status, clients, steps, storage)
    time.sleep(SHORT_LEASE_MS / 1000)
    cluster.wait_until_ready()
    errors = [text for client in clients for text in client.errors]
    if storage:
        storage.backup.finish()
        errors += storage.errors
    for port in status.ports:
        errors += check(port)
    allowed_failures = sum(client.allowed_failures for client in clients)
    keys = sum(len(client.expected_values) for client in strings)
    print(f"  {served_by(clients)} requests of {keys} keys; {allowed_failures} failed at nodes that restarted")
    print(f"  {sum(len(client.leases.certain) for client in leases)} fields with an expiry were written by a function")
    print(f"  {sum(client.steps for client in documents)} documents were written and searched for")
    if storage:
        print(f"  {sum(client.steps for client in storage.clients)} large values were read at nodes with cold values and rules")
    print(f"  {applications.summary()}")
    errors += [*reopen(cluster, "later", arguments.later, check), *reopen(cluster, "earlier", arguments.earlier, check)]
    return errors + (storage.check_restores(check_data) if storage else [])


def main() -> int:
    """Prints the result of the upgrade. Returns 1 if there was an error."""
    with ExitStack() as cleanup:
        errors = upgrade(parse_arguments(), cleanup)
    if errors:
        shown = [text[:SHOWN_CHARACTERS_MAX] for text in errors[:SHOWN_MAX]]
        print("\n".join([f"{len(errors)} things are wrong:", *shown]), file=sys.stderr)
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
