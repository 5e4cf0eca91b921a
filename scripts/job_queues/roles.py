"""What the applications in Python share. application.py describes their input and output."""

import os
import sys
from collections.abc import Callable

SENTINELS = [("127.0.0.1", int(port)) for port in os.environ.get("SENTINELS", "").split()]


def report(event: str, job: str) -> None:
    """Tells the test of an event. It is also the body of the job."""
    with open(os.environ["EVENTS"], "a") as events:
        events.write(f"{event} {job}\n")


def produce(add: Callable[[str], object], is_completed: Callable[[str], bool]) -> None:
    """The role of the producer."""
    added = []
    for job in map(str.strip, sys.stdin):
        try:
            add(job)
        except Exception as error:  # noqa: BLE001 (the test judges every error)
            print(repr(error), file=sys.stderr, flush=True)
            report("refused", job)
        else:
            added.append(job)
            report("added", job)
    for job in filter(is_completed, added):
        report("completed", job)
