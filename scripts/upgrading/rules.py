"""Rules for hash tags over a part of the clients' keys, and the check that these keys are under them."""

from dataclasses import dataclass

from .client import Connection, as_list
from .cluster import READY_SECONDS_MAX, Cluster

# More keys than a rule covers.
KEYS_MAX = 100_000


@dataclass(frozen=True)
class Rule:
    """A tag, the prefixes that get it, and a key of the clients that it covers."""

    tag: str
    prefixes: tuple[str, ...]
    sample: str

    def add(self, cluster: Cluster, binary: str) -> None:
        """Adds the rule with the tool of a release."""
        # A busy machine makes the estimate of the pause long.
        cluster.run_tool(binary, "tags", "add", f"{self.tag}={','.join(self.prefixes)}", "--max-pause", str(READY_SECONDS_MAX))

    def check(self, port: int) -> list[str]:
        """Describes what is wrong unless a node keeps the sample in the slot of the tag."""
        connection = Connection(port)
        slot = int(str(connection.ask("CLUSTER", "KEYSLOT", f"{{{self.tag}}}")))
        keys = as_list(connection.ask("CLUSTER", "GETKEYSINSLOT", slot, KEYS_MAX))
        connection.close()
        return [] if self.sample in keys else [f"{self.sample} is not under the rule {self.tag} at port {port}, whose slot has {keys}"]


# The earlier release adds it. It covers some strings, collections, accounts, indexed documents and cold values.
EARLIER_RULE = Rule("first", ("count:", "hash:", "list:", "account:0", "account:1", "order:0:", "cold:0:1"), "cold:0:1")
# The later release adds it under load, and the earlier one has to go on with it.
LATER_RULE = Rule("second", ("set:", "stream:", "cold:1:10"), "cold:1:10")
