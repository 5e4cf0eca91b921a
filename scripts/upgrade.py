"""Upgrades the nodes of a running cluster one by one to another release, and downgrades them again, under load.

    upgrade.py --dir DIR --earlier BINARY [--through BINARY]... --later BINARY --restart SCRIPT [--read-quorum R]
               [--without-ledger BINARY]... [--strings-only | --without-functions | --without-documents]

Meanwhile clients of every node use strings, collections, transactions, scripts, queues, functions, hash fields that expire,
documents and an index.
Their replies are checked at once, and their keys at every node in the end. Then all nodes are stopped and started with the later release,
which must show the same data, and once more with the earlier one.
--through names a release between the two, which all nodes run on the way up and on the way back. Name the oldest first.
--read-quorum is that of the cluster (default: 2).
--without-ledger names a release beside which an update may end INDETERMINATE if the node that carries it out restarts.
--strings-only is for an earlier release that has neither other types nor directories.
--without-functions is for one that has neither functions nor hash fields that expire.
--without-documents is for one that has neither JSON nor Search. The two options before it imply it.
scripts/upgrade.sh calls this script, and starts and stops the cluster.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from pathlib import Path

from upgrading.applications import Applications
from upgrading.client import AllowedErrors, Client, Connection, Reply, UpgradeStatus
from upgrading.documents import DocumentClient
from upgrading.leases import SHORT_LEASE_MS, LeaseClient
from upgrading.strings import StringClient, miscounted, wrong_values

# Longest wait for a node to exit, and for the cluster to be ready after a restart.
READY_SECONDS_MAX = 60
CLIENTS_PER_NODE = 2
# Pause between two restarts, in which all nodes serve requests.
CALM_SECONDS = 1.0
# Errors with which 0.1.0 (58a3128) may reply to an update instead of waiting for a node that restarts. The first: the outcome is
# unknown. The second: another proposer was updating the same key, and this update was not done.
STRINGS_ONLY_REFUSALS = ("INDETERMINATE", "an update of the same key was in the way")
# How many errors are printed.
SHOWN_MAX = 10
# How many characters of each error are printed.
SHOWN_CHARACTERS_MAX = 400


class Cluster:
    """The cluster that scripts/start_cluster.sh started, by its state directory."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self.dir = Path(arguments.dir)
        self.restart_script: str = arguments.restart
        self.earlier: str = arguments.earlier
        self.later: str = arguments.later
        self.without_ledger: set[str] = set(arguments.without_ledger)
        self.earlier_refusals = STRINGS_ONLY_REFUSALS if arguments.strings_only else ()

    def allowed_errors(self, binaries: list[str]) -> AllowedErrors:
        """The errors that nodes may return while they run these binaries."""
        refusals = self.earlier_refusals if self.earlier in binaries else ()
        return AllowedErrors(refusals, interruptions=not self.without_ledger.isdisjoint(binaries))

    def nodes(self) -> list[tuple[str, int, int]]:
        """Name, process id and port of each node."""
        lines = [line.split("\t") for line in (self.dir / "nodes").read_text().splitlines()]
        return [(name, int(pid), int(port)) for name, pid, _, port in lines]

    def config(self) -> str:
        """The path of the cluster's configuration."""
        return (self.dir / "config").read_text().strip()

    def replace(self, node: int, binary: str) -> None:
        """Stops a node with SIGTERM, starts it with another binary, and waits until the next node may be replaced."""
        name, pid, _ = self.nodes()[node]
        stop([pid])
        self.start(binary, "--restart", name)
        self.require_binary(node, binary)
        self.wait_until_ready()

    def replace_at_once(self, binary: str) -> None:
        """Stops all nodes and then starts them with another binary, so that their data can only come from their directories."""
        stop([pid for _, pid, _ in self.nodes()])
        self.start(binary, "--config", self.config())
        for node in range(len(self.nodes())):
            self.require_binary(node, binary)

    def start(self, binary: str, *options: str) -> None:
        """Runs scripts/start_cluster.sh."""
        run([self.restart_script, *options, "--dir", str(self.dir)], {**os.environ, "RINGKV_BIN": binary})

    def require_binary(self, node: int, binary: str) -> None:
        """Ends the program unless the node runs this binary."""
        name, pid, _ = self.nodes()[node]
        started = os.readlink(f"/proc/{pid}/exe")
        if started != os.path.realpath(binary):
            raise SystemExit(f"{name} was started with {started}, not with {binary}")

    def wait_until_ready(self) -> None:
        """Waits until every node has caught up and is owed no write."""
        run([self.later, "status", "--config", self.config(), "--wait", "ready", str(READY_SECONDS_MAX)], dict(os.environ))


def stop(pids: list[int]) -> None:
    """Sends SIGTERM to nodes and waits until they have ended."""
    for pid in pids:
        os.kill(pid, signal.SIGTERM)
    wait_until("the nodes have ended", lambda: not any(map(has_process, pids)))


def has_process(pid: int) -> bool:
    """Whether the process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1][0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False


def wait_until(what: str, is_true: Callable[[], bool]) -> None:
    """Waits until a condition is true. Ends the program after READY_SECONDS_MAX."""
    deadline = time.monotonic() + READY_SECONDS_MAX
    while not is_true():
        if time.monotonic() > deadline:
            raise SystemExit(f"not within {READY_SECONDS_MAX} s: {what}")
        time.sleep(0.02)


def run(command: list[str], environment: dict[str, str]) -> None:
    """Runs a command. Ends the program if it fails."""
    done = subprocess.run(
        command, check=False, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=100
    )
    if done.returncode:
        raise SystemExit(f"{' '.join(command)} ended with {done.returncode}:\n{done.stdout}{done.stderr}")


def served_by(clients: list[Client]) -> int:
    """How many requests got a reply that was not an error."""
    return sum(client.served for client in clients)


def short_names(binaries: list[str]) -> str:
    """The names of binaries, with only the beginning of their commits."""
    return ", ".join(Path(binary).name[: len("ringkv-2d01f1a5")] for binary in binaries)


def replace_all(cluster: Cluster, status: UpgradeStatus, clients: list[Client], steps: list[tuple[str, str]]) -> None:
    """Replaces each node by the release of the first step, given as its name and binary, then by that of the next, and so on."""
    count = len(status.ports)
    running = [cluster.earlier] * count
    for (release, binary), node in product(steps, range(count)):
        time.sleep(CALM_SECONDS)
        status.allowed = cluster.allowed_errors([*running, binary])
        begin, served = time.monotonic(), served_by(clients)
        status.begin_restart(node)
        status.step = f"node-{node + 1} is replaced by the {release} release ({short_names([binary])}) among {short_names(running)}"
        cluster.replace(node, binary)
        running[node] = binary
        status.step = f"all nodes serve with {short_names(running)}"
        status.restarting[node] = False
        status.allowed = cluster.allowed_errors(running)
        took = time.monotonic() - begin
        print(f"  node-{node + 1} runs the {release} release after {took:.1f} s, {served_by(clients) - served} requests served", flush=True)
    time.sleep(CALM_SECONDS)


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


def run_load(cluster: Cluster, status: UpgradeStatus, clients: list[Client], steps: list[tuple[str, str]]) -> None:
    """Runs the clients while the nodes are replaced."""
    with ThreadPoolExecutor(len(clients)) as threads:
        runs = [threads.submit(client.run) for client in clients]
        try:
            replace_all(cluster, status, clients, steps)
        finally:
            status.is_over.set()
        for finished in runs:
            finished.result()


def main() -> int:
    """Runs the upgrade under load, checks all keys and prints the result. Returns 1 if there was an error."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("--dir", "--earlier", "--later", "--restart"):
        parser.add_argument(name, required=True)
    parser.add_argument("--through", action="append", default=[])
    parser.add_argument("--without-ledger", action="append", default=[])
    parser.add_argument("--read-quorum", type=int, default=2)
    parser.add_argument("--strings-only", action="store_true")
    parser.add_argument("--without-functions", action="store_true")
    parser.add_argument("--without-documents", action="store_true")
    arguments = parser.parse_args()
    cluster = Cluster(arguments)
    status = UpgradeStatus([port for _, _, port in cluster.nodes()], arguments.read_quorum, cluster.allowed_errors([cluster.earlier]))
    strings = [StringClient(number, status) for number in range(CLIENTS_PER_NODE * len(status.ports))]
    applications = None if arguments.strings_only else Applications(status)
    has_functions = not (arguments.strings_only or arguments.without_functions)
    leases = [LeaseClient(node, status) for node in range(len(status.ports)) if has_functions]
    for lease_client in leases:
        lease_client.load_library()
    documents = [DocumentClient(node, status) for node in range(len(status.ports)) if has_functions and not arguments.without_documents]
    for document_client in documents:
        document_client.prepare()
    clients = [*strings, *leases, *documents, *(applications.clients() if applications else [])]

    def check(port: int) -> list[str]:
        found = [*wrong_values(port, strings), *miscounted(port, strings), *(applications.check(port) if applications else [])]
        found += [text for client in documents for text in client.check(port)]
        return found + [text for client in leases for text in client.check(port)]

    through = [("intermediate", binary) for binary in arguments.through]
    run_load(cluster, status, clients, [*through, ("later", arguments.later), *reversed(through), ("earlier", arguments.earlier)])
    time.sleep(SHORT_LEASE_MS / 1000)
    cluster.wait_until_ready()
    errors = [text for client in clients for text in client.errors]
    for port in status.ports:
        errors += check(port)
    refused: Counter[str] = sum((client.refused for client in clients), Counter())
    allowed_failures = sum(client.allowed_failures for client in clients)
    keys = sum(len(client.expected_values) for client in strings)
    print(f"  {served_by(clients)} requests of {keys} keys; {allowed_failures} failed at nodes that restarted")
    if cluster.without_ledger:
        interrupted = sum(client.interrupted for client in clients)
        print(f"  {interrupted} updates ended INDETERMINATE because the node that carried them out stopped")
    if leases:
        print(f"  {sum(len(client.leases.certain) for client in leases)} fields with an expiry were written by a function")
    if documents:
        print(f"  {sum(client.steps for client in documents)} documents were written and searched for")
    if applications:
        print(f"  {applications.summary()}")
        errors += [*reopen(cluster, "later", arguments.later, check), *reopen(cluster, "earlier", arguments.earlier, check)]
    else:
        print(f"  updates refused as only an earlier release may, while one was left: {dict(refused) or 'none'}")
    if errors:
        shown = [text[:SHOWN_CHARACTERS_MAX] for text in errors[:SHOWN_MAX]]
        print("\n".join([f"{len(errors)} things are wrong:", *shown]), file=sys.stderr)
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
