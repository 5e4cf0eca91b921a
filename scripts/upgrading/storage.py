"""Rules for hash tags, cold values and a continuous backup, which a cluster has together while it is upgraded."""

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from .applications import ACCOUNTS, BALANCE
from .backup import ContinuousBackup
from .client import Connection, UpgradeStatus, as_numbers
from .cluster import Cluster
from .cold_values import ColdClient, require_cold_values
from .rules import EARLIER_RULE, LATER_RULE

# Keys that are written while all nodes run the later release: one under each rule, and one under none.
MARKERS = ("hash:marker", "set:marker", "marker")


class Storage:
    """Creating it writes the values, adds the first rule and begins the backup, all with the earlier release."""

    def __init__(self, cluster: Cluster, status: UpgradeStatus, cleanup: ExitStack) -> None:
        self.cluster = cluster
        self.status = status
        self.ports = status.ports
        self.clients = [ColdClient(node, status) for node in range(len(self.ports))]
        self.rules = [EARLIER_RULE]
        self.errors: list[str] = []
        # The files of the backup as they were while all nodes ran the later release.
        self.later_backup: Path | None = None
        for client in self.clients:
            client.fill()
        EARLIER_RULE.add(cluster, cluster.earlier)
        self.backup = ContinuousBackup(cluster, cluster.earlier)
        cleanup.callback(self.backup.kill)

    def observe(self, running: list[str], known_moments: set[str]) -> None:
        """Checks that values are cold, the rules hold and the backup goes on, while the nodes run these binaries."""
        for port in self.ports:
            require_cold_values(port)
            self.errors += self.check_rules(port)
        with self.status.light_load():
            if set(running) == {self.cluster.later}:
                self.change_with_later_release()
            elif self.later_backup is None:
                # Most restarts cost a whole backup. So on the way back, only the last moment is awaited.
                self.backup.wait_for_moments(known_moments, 1)

    def change_with_later_release(self) -> None:
        """Adds the second rule, and keeps a moment that ends with changes which nodes of the later release have reported."""
        LATER_RULE.add(self.cluster, self.cluster.later)
        self.rules.append(LATER_RULE)
        self.backup.wait_for_moments(self.backup.moments(), 1)
        connection = Connection(self.ports[0])
        for marker in MARKERS:
            connection.ask("SET", marker, marker)
        connection.close()
        # The first of them may have begun before these writes.
        self.backup.wait_for_moments(self.backup.moments(), 2)
        self.later_backup = self.backup.keep_copy("backups-of-later")

    def check_rules(self, port: int) -> list[str]:
        """Describes each rule that does not hold at a node."""
        return [text for rule in self.rules for text in rule.check(port)]

    def check_values(self, port: int) -> list[str]:
        """Describes the wrong values at a node, after all clients have ended."""
        return [text for client in self.clients for text in client.check(port)]

    def check_restores(self, check: Callable[[int], list[str]]) -> list[str]:
        """Restores two moments into empty nodes of the later release. `check` describes what is wrong with the last moment at a port."""
        assert self.later_backup, "all nodes have run the later release"
        self.cluster.replace_at_once(self.cluster.later, "--fresh")
        self.cluster.run_tool(self.cluster.later, "restore", "--from", str(self.later_backup))
        errors = [f"{text} (in a restored moment of the later release)" for text in self.check_later_moment(self.ports[0])]
        self.cluster.run_tool(self.cluster.later, "restore", "--from", str(self.backup.store), "--flush-target")
        self.cluster.wait_until_ready()
        errors += [f"{text} (in the restored last moment)" for text in check(self.ports[0])]
        print("  the backup of the earlier release has gone on, and the later release has restored two of its moments", flush=True)
        return errors

    def check_later_moment(self, port: int) -> list[str]:
        """Describes what is wrong with a moment that was stored under load."""
        self.cluster.wait_until_ready()
        errors = [text for client in self.clients for text in client.check_earlier_moment(port)]
        connection = Connection(port)
        if (markers := connection.ask("MGET", *MARKERS)) != list(MARKERS):
            errors.append(f"the markers are {markers}")
        if sum(balances := as_numbers(connection.ask("MGET", *ACCOUNTS))) != BALANCE * len(ACCOUNTS):
            errors.append(f"the balances are {balances}")
        connection.close()
        return errors
