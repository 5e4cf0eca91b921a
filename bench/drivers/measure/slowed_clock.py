"""Slows the clocks of nodes that share a core. Otherwise their timers would count many times for each operation."""

import mmap
import struct
import time
from pathlib import Path

from measure.basics import build_preload

FULL_RATE = 1024


class SlowedClock:
    """The writer of the file that slowed_clock.c reads."""

    def __init__(self, directory: Path) -> None:
        path, now = directory / "clock", time.monotonic_ns()
        path.write_bytes(struct.pack("7q", 0, now, now, FULL_RATE, 0, 0, 0))
        with path.open("r+b") as file:
            self.words = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        # A process with these variables has this clock.
        self.environment = {"LD_PRELOAD": str(build_preload("slowed_clock", directory)), "SLOWED_CLOCK": str(path)}

    def set_rate(self, rate: float) -> None:
        """With 1, it runs as fast as the real one."""
        used, unused = (4, 1) if self.words[0] % 2 else (1, 4)
        since, shown, former_rate = self.words[used : used + 3]
        now = time.monotonic_ns()
        self.words[unused] = now
        self.words[unused + 1] = shown + (now - since) * former_rate // FULL_RATE
        self.words[unused + 2] = max(1, min(FULL_RATE, int(rate * FULL_RATE)))
        self.words[0] += 1
