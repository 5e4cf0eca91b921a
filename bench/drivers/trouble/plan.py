"""What a trial is given, and what it returns."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

# A state that lasts so long counts as one that does not end.
PATIENCE_SECONDS = 180
POLL_SECONDS = 0.2


class Failure(Exception):
    """An error reply, a wrong count, or a state that does not end."""


@dataclass(frozen=True)
class Plan:
    """What the command line has chosen."""

    directory: Path
    proxy: Path
    nodes: int
    # By how much the full sizes are divided.
    divisor: int
    faults: list[str]


@dataclass(frozen=True)
class Figure:
    """A measured number and its goal."""

    name: str
    value: float
    at_least: float | None = None
    at_most: float | None = None

    def text(self, shows_goal: bool) -> str:
        """Its text in the table."""
        text = f"{self.name}: {self.value:,.{0 if self.value >= 100 or isinstance(self.value, int) else 2}f}"
        if shows_goal and self.at_least is not None:
            text += f" (≥ {self.at_least}{'' if self.value >= self.at_least else ', **missed**'})"
        if shows_goal and self.at_most is not None:
            text += f" (≤ {self.at_most}{'' if self.value <= self.at_most else ', **missed**'})"
        return text


@dataclass(frozen=True)
class Row:
    """A trial that has ended without a failure."""

    title: str
    figures: list[Figure]


def until(condition: Callable[[], bool], complaint: str) -> float:
    """Waits until a condition is true, and returns the seconds that this took."""
    began = time.monotonic()
    while not condition():
        if time.monotonic() > began + PATIENCE_SECONDS:
            raise Failure(f"{complaint} after {PATIENCE_SECONDS} s")
        time.sleep(POLL_SECONDS)
    return time.monotonic() - began
