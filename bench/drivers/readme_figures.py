"""Measures the few figures of the README, with their range, and writes them there. For scripts/figures.sh."""

import argparse
import re
import signal
import statistics
import sys
from dataclasses import replace
from pathlib import Path

from applications_bench import CLUSTERS, Bench, ratio_text
from measure.pages import replace_figures, table_below
from measure.results import markdown_table
from measure.rows import VALKEY_INSTALLED
from measure.servers import Servers

ROOT = Path(__file__).resolve().parents[2]
# The load and the cluster of each row, as applications_bench.py names them. The README calls the last row the worst case.
ROWS = (
    ("plain: SET", "one node"),
    ("plain: GET", "three nodes"),
    ("plain: SET", "three nodes"),
    ("BullMQ: workers", "three nodes"),
    ("pattern: three consumers, one job at a time", "three, 1 ms apart"),
)
HEADINGS = ["load", "ringkv", "ratio to Valkey", "range", "Valkey, per second"]


def title_of(name: str) -> str:
    """What tables call a load."""
    return name.removeprefix("plain: ").removeprefix("pattern: ")


def require_worst_case() -> None:
    """Exits unless the last row has the lowest ratio of the full benchmark."""
    table = table_below("Operations per second", (ROOT / "bench/applications.md").read_text())
    lowest, title, column = min((float(row[column]), title, column) for title, row in table.items() for column in (*CLUSTERS, "zones"))
    name, cluster = ROWS[-1]
    if float(table[title_of(name)][cluster]) > lowest:
        sys.exit(f"the worst case of bench/applications.md is now '{title}' at '{column}': make it the last of ROWS in {__file__}")


def measure_row(bench: Bench, name: str, cluster: str) -> list[str]:
    """Runs a load at Valkey and at a cluster in turns, while no other server runs."""
    (load,) = replace(bench, only=re.compile(f"^{re.escape(name)}$")).loads()
    kinds = (VALKEY_INSTALLED, CLUSTERS[cluster])
    bench.servers.stop_all_except(*kinds)
    turns = [[bench.run_at(kind, load)[name] for kind in kinds] for _ in range(bench.runs)]
    ratios = [ringkv / valkey for valkey, ringkv in turns]
    row = [
        title_of(name),
        cluster,
        f"**{ratio_text(statistics.median(ratios))}**",
        f"{ratio_text(min(ratios))} to {ratio_text(max(ratios))}",
        f"{statistics.median(valkey for valkey, _ in turns):,.0f}",
    ]
    print(" | ".join(row), flush=True)
    return row


def main() -> None:
    """Leaves the README as it is if an operation fails."""
    parser = argparse.ArgumentParser()
    for name in ("--directory", "--valkey", "--proxy", "--load", "--bullmq"):
        parser.add_argument(name, type=Path, required=True)
    parser.add_argument("--runs", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True)
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    require_worst_case()
    with Servers(arguments.directory, core=0, threads=None, valkey=arguments.valkey, proxy=arguments.proxy) as servers:
        bench = Bench(servers, re.compile(""), arguments.runs, arguments.seconds, arguments.load, arguments.bullmq, celery=None)
        rows = [measure_row(bench, *row) for row in ROWS]
        if bench.errors:
            sys.exit(f"The README is not changed. {bench.errors_text()}")
        method = f"Median and range of {bench.runs} turns of {bench.seconds:g} s. {bench.setting()}"
        replace_figures(ROOT / "README.md", markdown_table(HEADINGS, rows), method)


if __name__ == "__main__":
    main()
