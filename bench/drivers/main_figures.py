"""Copies the main figures from bench/applications.md and bench/failover.md into docs/performance.md, for scripts/figures.sh.

Arguments: that page, and the directory of those two files.
"""

import re
import sys
from pathlib import Path

from measure.pages import Table, replace_figures, table_below
from measure.results import markdown_table

CLUSTERS = ("one node", "three nodes", "three, R = 2", "five nodes", "three, 1 ms apart", "zones")
# The page shows these loads, and for each cluster the one with its lowest ratio.
LOADS = ("GET", "SET", "SET, 16 per pipeline", "session: HSET, EXPIRE, HGETALL", "BullMQ: add, 20 callers", "BullMQ: workers")
PEERS = {
    "no disk": "without a disk",
    "1 ms apart": "with 1 ms between the servers",
    "zones": "with 1 ms between the servers, and clients beside each",
    "always": "with `appendfsync always`",
}


def rates(table: Table) -> str:
    """The chosen loads and the worst ones, in the order of the full table."""
    worst = {min(table, key=lambda load: float(table[load][cluster])) for cluster in CLUSTERS}
    headings = ["load", "Valkey, per second", *CLUSTERS]
    chosen = (row for load, row in table.items() if load in LOADS or load in worst)
    return markdown_table(headings, [[row[heading] for heading in headings] for row in chosen])


def replicated(table: Table) -> str:
    """The comparison with a Valkey that keeps three copies, too."""
    lines = ["* **Compared with Valkey with two replicas and `WAIT 1`**, three nodes reach, depending on the load:"]
    for name, text in PEERS.items():
        ratios = sorted((row[f"ringkv, {name}"] for row in table.values()), key=float)
        lines.append(f"  * {ratios[0]} to {ratios[-1]} times its rate {text} (SET: {table['SET'][f'ringkv, {name}']})")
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
    """Writes the figures into the page."""
    page, results = map(Path, sys.argv[1:])
    loads = (results / "applications.md").read_text()
    faults = (results / "failover.md").read_text()
    facts = [
        replicated(table_below("Three copies in both systems", loads)),
        failover(table_below("A node is killed at full load", faults)),
        transactions(table_below("What the clients of the other nodes notice", faults)),
        memory(table_below("Memory", loads)),
    ]
    setting = next(line for line in loads.splitlines() if line.startswith("Measured on"))
    turns = re.findall(r"medians of (\d+ turns of \S+ s)", loads)[0]
    table = rates(table_below("Operations per second", loads))
    replace_figures(page, table, "\n".join(facts), f"Rates are medians of {turns}. {setting}")


if __name__ == "__main__":
    main()
