"""Copies the main figures from bench/applications.md and bench/failover.md into README.md and docs/performance.md, for scripts/figures.sh.

Argument: the directory of the project. Each figure goes to one of the two pages.
"""

import re
import sys
from pathlib import Path

from measure.pages import Table, replace_figures, table_below
from measure.results import markdown_table

CLUSTERS = ("one node", "three nodes", "three, R = 2", "five nodes", "three, 1 ms apart", "zones")
# The loads and the clusters of the README's rows. The lowest ratio of all follows them.
ROWS = (
    ("SET", "one node"),
    ("GET", "three nodes"),
    ("SET", "three nodes"),
    ("counter: INCR, one hot key", "three nodes"),
    ("enqueue: MULTI SADD LPUSH", "three nodes"),
    ("BullMQ: workers", "three nodes"),
)
# The clusters that are compared with a replicated Valkey, too, and the names of these columns.
REPLICATED = {"three nodes": "no disk", "three, 1 ms apart": "1 ms apart", "zones": "zones"}
PEERS = {
    "no disk": "without a disk",
    "1 ms apart": "with 1 ms between the servers",
    "zones": "with 1 ms between the servers, and clients beside each",
    "always": "with `appendfsync always`",
}


def rates(alone: Table, with_replicas: Table) -> str:
    """The chosen rows and the worst one, beside both kinds of Valkey."""
    _, worst_load, worst_cluster = min((float(row[cluster]), load, cluster) for load, row in alone.items() for cluster in CLUSTERS)
    rows = []
    for load, cluster in (*ROWS, (worst_load, worst_cluster)):
        is_compared = load in with_replicas and cluster in REPLICATED
        fair = with_replicas[load][f"ringkv, {REPLICATED[cluster]}"] if is_compared else ""
        rows.append([load, cluster, alone[load][cluster], fair, alone[load]["Valkey, per second"]])
    return markdown_table(["load", "ringkv", "to one Valkey", "to Valkey with replicas", "one Valkey, per second"], rows)


def replicated(table: Table) -> str:
    """The comparison with a Valkey that keeps three copies, too."""
    lines = ["* **Compared with Valkey with two replicas and `WAIT 1`**, three nodes reach, depending on the load:"]
    for name, text in PEERS.items():
        ratios = sorted((row[f"ringkv, {name}"] for row in table.values()), key=float)
        lines.append(f"  * {ratios[0]} to {ratios[-1]} times its rate {text}")
    return "\n".join(lines)


def largest(cell: str) -> str:
    """The largest figure of a cell that has a median and perhaps a range."""
    figures: list[str] = re.findall(r"\d+\.\d+", cell)
    return max(figures, key=float)


def failover(table: Table) -> str:
    """The gap of SET after a kill."""
    ringkv, valkey = (
        next(largest(row["after it"]) for system, row in table.items() if wanted in system) for wanted in ("ringkv", "(default)")
    )
    return (
        f"* **When a node is killed at full load**, SET cannot write a key for up to {ringkv} s. In a Valkey Cluster with its default\n"
        f"  timeout, that time is {valkey} s."
    )


def transactions(table: Table) -> str:
    """The longest wait of any request, transactions included, at the nodes that stay up."""
    waits = {title: largest(row["longest wait, s"]) for title, row in table.items()}
    return (
        f"* **Transactions and scripts** at the other nodes wait for at most {waits['3 nodes, kill']} s when one of three nodes is killed,\n"
        f"  and {waits['5 nodes, kill']} s with five. If it hangs instead, they wait for at most {waits['3 nodes, hang']} s and "
        f"{waits['5 nodes, hang']} s. These nodes have disks and are 1 ms apart."
    )


def memory(table: Table) -> str:
    """The memory per key."""
    row = table["bytes per key"]
    return f"* **A key** of 16 bytes with a value of 64 takes {row['one node']} bytes on each node that keeps it, and {row['Valkey']} in Valkey."


def main() -> None:
    """Writes the figures into the pages."""
    root = Path(sys.argv[1])
    loads = (root / "bench/applications.md").read_text()
    faults = (root / "bench/failover.md").read_text()
    with_replicas = table_below("Three copies in both systems", loads)
    facts = [
        replicated(with_replicas),
        failover(table_below("A node is killed at full load", faults)),
        transactions(table_below("What the clients of the other nodes notice", faults)),
        memory(table_below("Memory", loads)),
    ]
    setting = next(line for line in loads.splitlines() if line.startswith("Measured on"))
    turns = re.findall(r"medians of (\d+ turns of \S+ s)", loads)[0]
    table = rates(table_below("Operations per second", loads), with_replicas)
    replace_figures(root / "README.md", table, f"Medians of {turns}. {setting}")
    replace_figures(root / "docs/performance.md", "\n".join(facts))


if __name__ == "__main__":
    main()
