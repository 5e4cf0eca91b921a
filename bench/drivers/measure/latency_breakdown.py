"""Splits the time of a slow request: what the server used itself, and what other programs, the kernel and the hypervisor took.

For their slowest requests, the clients of tail_load.rs record the scheduler's figures of the server's threads: how long each ran,
and how long it was ready and waited for a core. But while the hypervisor or the kernel has taken the core, the thread may count as
running. A second process, the pause detector (`hiccups` in tail_load.rs), finds these periods. It runs on the same core with real-time
priority, so that no program's own code can delay it, and sleeps for a millisecond at a time. If a sleep takes longer, the core was taken.

The server is assumed to have run during the whole millisecond of the planned sleep. So the server's share is rather too large than too
small. One thing is not detected: system calls of the server that cannot be interrupted count as a taken core. `perf trace --duration 1`
shows them.
"""

import os
from dataclasses import dataclass
from pathlib import Path

from measure.basics import TICKS_PER_SECOND

# The figures that a client printed, by name.
Figures = dict[str, float]

BREAKDOWN_HEADINGS = [
    "took", "ran", "stood still", "waited", "behind its own threads", "neither", "its core paused", "clients' core paused",
    "client waited for its core", "left",
]


@dataclass(frozen=True)
class LatencyBreakdown:
    """Where the time of one request went, in milliseconds."""

    took: float
    # How long the server's main thread ran, and how long it was ready while another thread had its core, according to the scheduler.
    ran: float
    waited: float
    # How long the server's other threads ran. They may have had the core while the main thread waited.
    others_ran: float
    # How long the pause detector could not run on the server's core: while the main thread counted as running (column "stood still"),
    # and altogether.
    core_taken: float
    paused: float
    # How long the pause detector could not run on the clients' core, and how long the client was ready and waited for that core.
    client_paused: float
    client_waited: float

    def waited_for_own_threads(self) -> float:
        """How long the main thread waited for other threads of the server, at most."""
        return min(self.waited, self.others_ran)

    def off_core(self) -> float:
        """How long the main thread neither ran nor waited (column "neither"): it slept, or the hypervisor had its core and the scheduler
        knew it."""
        return max(self.took - self.ran - self.waited, 0)

    def server_share(self) -> float:
        """The time that the server used itself (column "left"): what other programs, the kernel and the hypervisor did not take."""
        waited_for_others = self.waited - self.waited_for_own_threads()
        elsewhere = min(self.off_core(), self.paused - self.core_taken + max(self.client_paused, self.client_waited))
        return max(self.took - self.core_taken - waited_for_others - elsewhere, 0)

    def cells(self) -> list[str]:
        """The cells of its row, in the order of BREAKDOWN_HEADINGS."""
        times = [
            self.took, self.ran, self.core_taken, self.waited, self.waited_for_own_threads(), self.off_core(), self.paused,
            self.client_paused, self.client_waited,
        ]
        return [*(f"{time:.1f}" for time in times), f"**{self.server_share():.1f}**"]


def slowest_requests(probe: Figures, server_pauses: Figures, client_pauses: Figures) -> list[LatencyBreakdown]:
    """The breakdown of a client's slowest requests, the slowest first."""
    pauses, elsewhere = longest(server_pauses), longest(client_pauses)
    return [
        LatencyBreakdown(
            *(request[name] / 1e3 for name in ("took", "ran", "waited", "others_ran")),
            core_taken=min(overlap(request, pauses, "ran"), request["ran"] / 1e3),
            paused=overlap(request, pauses), client_paused=overlap(request, elsewhere), client_waited=request["client_waited"] / 1e3,
        )
        for request in longest(probe)
    ]


def longest(figures: Figures) -> list[Figures]:
    """The longest times that a process recorded: for each when it began, how long it took, and the figures recorded with it."""
    entries: dict[str, Figures] = {}
    for name, value in figures.items():
        if name.startswith("longest"):
            rank, _, what = name.removeprefix("longest").partition("_")
            entries.setdefault(rank, {})[what] = value
    return list(entries.values())


def without_longest(figures: Figures) -> Figures:
    """The figures without those of the longest times."""
    return {name: value for name, value in figures.items() if not name.startswith("longest")}


def overlap(request: Figures, pauses: list[Figures], what: str = "took") -> float:
    """How many milliseconds of a request fell into these pauses, which do not overlap. Of each pause at most its figure `what` counts."""
    end = request["began"] + request["took"]
    common = ((each, min(end, each["began"] + each["took"]) - max(request["began"], each["began"])) for each in pauses)
    return sum(max(min(each[what], micros), 0) for each, micros in common) / 1e3


# ---- the machine ----


def stolen_seconds(core: int) -> float:
    """How many seconds the hypervisor has taken from a core so far, with a resolution of a hundredth of a second."""
    line = next(line for line in Path("/proc/stat").read_text().splitlines() if line.startswith(f"cpu{core} "))
    return int(line.split()[8]) / TICKS_PER_SECOND


def prepared_mb() -> float:
    """Memory that the kernel has prepared for use, in megabytes. Some kernels prepare memory only when it is first needed, 128 MB at a
    time. The page fault that needs the first page then takes some milliseconds, with interrupts off."""
    pages = sum(int(line.split()[1]) for line in Path("/proc/zoneinfo").read_text().splitlines() if line.lstrip().startswith("managed "))
    return pages * os.sysconf("SC_PAGE_SIZE") / 1e6
