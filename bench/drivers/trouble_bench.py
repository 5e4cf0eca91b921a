"""Runs the trials of bench/trouble.md and prints their table. scripts/trouble_bench.sh runs it, and explains the options."""

import argparse
import signal
import sys
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from measure.basics import ErrorReply, machine
from trouble import bursts, costs, large_values, many_keys
from trouble.plan import Failure, Plan, Row

DIVISORS = {"full": 1, "tenth": 10, "short": 100}
# Each trial, and the types for which it runs. One without types runs once.
TRIALS: dict[str, tuple[Callable[[Plan, str], Iterator[Row]], Collection[str]]] = {
    "bursts": (bursts.bursts, bursts.REQUESTS),
    "undeclared": (lambda plan, _: bursts.undeclared(plan), ()),
    "large": (large_values.large_value, large_values.TYPES),
    "repair": (lambda plan, _: many_keys.repair(plan), ()),
    "outage": (lambda plan, _: many_keys.outage(plan), ()),
    "expiry": (many_keys.expiry, many_keys.KEY_PREFIXES),
    "memory": (many_keys.memory, many_keys.FILLERS),
    "transaction": (costs.transaction, costs.TRANSACTIONS),
    "tag": (lambda plan, _: costs.tag(plan), ()),
}
TYPES = list(dict.fromkeys(kind for _, kinds in TRIALS.values() for kind in kinds))
SHORT_TYPES = [*bursts.REQUESTS, *many_keys.KEY_PREFIXES, *costs.TRANSACTIONS, "string", "list"]


def some_of(known: Collection[str]) -> Callable[[str], list[str]]:
    """A parser of names with commas between them. It returns them in the order of the known ones."""

    def parse(text: str) -> list[str]:
        if not set(text.split(",")) <= set(known):
            raise argparse.ArgumentTypeError(f"choose from {','.join(known)}")
        return [name for name in known if name in text.split(",")]

    return parse


def print_trial(name: str, rows: Iterator[Row], shows_goals: bool) -> bool:
    """Runs a trial and prints its rows. Returns whether it has passed."""
    try:
        for row in rows:
            print(f"| {row.title} | {'; '.join(figure.text(shows_goals) for figure in row.figures)} | none |", flush=True)
    except (Failure, ErrorReply, OSError) as error:
        print(f"| {name} | | **{error}** |", flush=True)
        return False
    return True


def main() -> None:
    """Exits with 1 if a trial fails."""
    parser = argparse.ArgumentParser(prog="scripts/trouble_bench.sh", usage="see %(prog)s --help")
    parser.add_argument("--directory", type=Path, required=True)
    parser.add_argument("--proxy", type=Path, required=True)
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--size", choices=DIVISORS, required=True)
    parser.add_argument("--trials", type=some_of(TRIALS), default=list(TRIALS))
    parser.add_argument("--types", type=some_of(TYPES))
    parser.add_argument("--faults", type=some_of(large_values.FAULTS), default=list(large_values.FAULTS))
    options = parser.parse_args()
    is_short = options.size == "short"
    types = options.types or (SHORT_TYPES if is_short else TYPES)
    chosen = [(trial, kind) for trial in options.trials for kind in TRIALS[trial][1] or [""] if kind in ["", *types]]
    if not chosen:
        parser.error("these trials have none of these types")
    plan = Plan(options.directory, options.proxy, options.nodes, DIVISORS[options.size], options.faults)
    # This way the nodes are stopped, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    began = time.monotonic()
    print("| trial | figures | errors |\n|---|---|---|", flush=True)
    passed = [print_trial(f"{trial} {kind}".strip(), TRIALS[trial][0](plan, kind), not is_short) for trial, kind in chosen]
    print(f"\n{plan.nodes} nodes on {machine()}. The run took {time.monotonic() - began:.0f} s.")
    sys.exit(0 if all(passed) else 1)


if __name__ == "__main__":
    main()
