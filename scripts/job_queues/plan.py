"""What a seed of the soak draws: settings, the operator's work and faults, each independently of the others."""

import random
from dataclasses import dataclass
from enum import Enum

from measure.faults import Fault

MAXMEMORY_BYTES = 48 << 20
COLD_VALUES = f"maxmemory={MAXMEMORY_BYTES} cold_bytes_max=1gb"
# The values of each setting. No policy evicts, since the libraries need all their keys.
SETTINGS = (
    ("appendfsync=everysec", "appendfsync=always", "appendfsync=no"),
    ("read_quorum=1", "read_quorum=2"),
    ("notify_keyspace_events=", "notify_keyspace_events=KEA"),
)
COLD_VALUES_SHARE = 0.7
FAULTS = (None, None, Fault.KILL, Fault.HANG, Fault.STOP)


class Work(Enum):
    """What the operator does."""

    SET = "set"
    CHANGE_OF_RULES = "change of rules"
    BACKUP = "backup"
    JOIN_AND_LEAVE = "join and leave"
    SNAPSHOTS = "snapshots"


@dataclass(frozen=True)
class Step:
    """Some work, during which a node may fail."""

    work: Work
    fault: Fault | None
    # The place of that node among those that the applications do not use.
    victim: int
    # The setting of Work.SET, and the place of the library whose rule is added or dropped.
    setting: str
    library: int


@dataclass(frozen=True)
class Plan:
    """One run."""

    has_cold_values: bool
    settings: list[str]
    steps: list[Step]


def draw(seed: int, steps: int, victims: int, libraries: int) -> Plan:
    """The plan of a seed. Its first steps do not depend on their number."""
    rng = random.Random(seed)
    has_cold_values = rng.random() < COLD_VALUES_SHARE
    settings = [rng.choice(values) for values in SETTINGS]
    if has_cold_values:
        settings += COLD_VALUES.split()

    def draw_step() -> Step:
        setting = rng.choice(rng.choice(SETTINGS))
        return Step(rng.choice(list(Work)), rng.choice(FAULTS), rng.randrange(victims), setting, rng.randrange(libraries))

    return Plan(has_cold_values, settings, [draw_step() for _ in range(steps)])
