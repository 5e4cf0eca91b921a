"""Loads a server and returns the figures. The load generator is bench/generators/load.rs or, for some rows, redis-benchmark."""

import json
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from measure.basics import CLIENTS, HOST, VALUE_BYTES, slots_by
from measure.servers import Server, wait_for_hints

# Time limit of a run.
RUN_SECONDS_MAX = 300
# The least processor time that is measured: less is too few ticks for a useful figure.
CPU_SECONDS_MIN = 0.04
# A run that used too little processor time is repeated with a longer time. These are the times, in multiples of the normal one.
RETRY_FACTORS = (1, 2, 4)
FILL_PIPELINE = 64
# Values of this size and more are written one at a time.
LARGE_BYTES = 10_000
# The share of requests that may fail. Some do if other programs use the machine for longer than the request timeout.
ERRORS_MAX = 0.001
# redis-benchmark --cluster also puts the hash tag of a random slot into each key, so there are 16384 times as many keys.
KEYS_PER_SLOT = 10
# The shortest run of redis-benchmark --cluster, which ends runs and measures their time only in steps of a quarter of a second.
CLUSTER_SECONDS_MIN = 1.5


@dataclass(frozen=True)
class Load:
    """The requests that clients send."""

    command: str
    pipeline: int
    keys: int
    value_bytes: int = VALUE_BYTES
    zipf: float | None = None
    # The number of replicas in a WAIT at the end of each pipeline (`None`: no WAIT).
    wait: int | None = None
    # Whether the clients are spread over all nodes, or use only the first one.
    at_all_nodes: bool = False
    # Which keys: all (`None`), those of which the first node is the first replica ("first"), or those of which it has no copy ("none").
    slots: str | None = None
    # `None`: the load generator. Otherwise redis-benchmark, with --cluster ("cluster") or without ("plain").
    benchmark: str | None = None


@dataclass(frozen=True)
class Run:
    """The figures of a run."""

    rps: float
    p50_ms: float
    p99_ms: float
    p999_ms: float
    cpu_us: float


@dataclass(frozen=True)
class LoadGenerator:
    """Loads servers with this program, pinned to this core if there is one, in runs of this length."""

    program: Path
    core: int | None
    seconds: float

    def fill(self, server: Server, load: Load, slots: list[str]) -> None:
        """Writes every key that the load draws from, so that each GET finds a value."""
        if load.benchmark == "cluster":
            self.benchmark(server, Load("set", 16, load.keys, benchmark="cluster"), self.seconds)
        else:
            pipeline = FILL_PIPELINE if load.value_bytes < LARGE_BYTES else 1
            self.run_generator(server, load, slots, ["--fill", "--pipeline", str(pipeline), load.command])
        if server.is_ringkv:
            wait_for_hints(server)

    def run(self, server: Server, load: Load, slots: list[str]) -> Run:
        """Runs the load once, and measures the server's processor time. If that is too short for a useful figure, because other programs
        used the machine, repeats the run with a longer time."""
        for factor in RETRY_FACTORS:
            seconds = self.seconds * factor
            before = server.cpu_seconds()
            seen = self.benchmark(server, load, seconds) if load.benchmark else self.generated(server, load, slots, seconds)
            used = server.cpu_seconds() - before
            if used >= CPU_SECONDS_MIN:
                break
        operations, *figures = seen
        if used <= 0:
            raise SystemExit(f"{server.name} used no processor time for {operations} operations: are its processes the right ones?")
        return Run(*figures, used * 1e6 / operations)

    def pairs(
        self, peer: tuple[Server, Load] | None, ringkv: tuple[Server, Load], slots: list[str], count: int
    ) -> list[tuple[Run | None, Run]]:
        """Runs both servers `count` times in turn. Their order alternates, in case the second run has an advantage."""
        pairs = []
        for number in range(count):
            if peer and number % 2 == 0:
                pairs.append((self.run(*peer, slots), self.run(*ringkv, slots)))
            else:
                seen = self.run(*ringkv, slots)
                pairs.append((self.run(*peer, slots) if peer else None, seen))
        return pairs

    def generated(self, server: Server, load: Load, slots: list[str], seconds: float) -> tuple[float, ...]:
        """Runs the load generator. Returns the number of requests, requests per second, and p50, p99 and p99.9 in milliseconds."""
        options = ["--seconds", str(seconds), "--pipeline", str(load.pipeline), load.command]
        if load.zipf is not None:
            options += ["--zipf", str(load.zipf)]
        if load.wait is not None:
            options += ["--wait", str(load.wait)]
        seen = self.run_generator(server, load, slots, options)
        if seen["missing"]:
            raise SystemExit(f"{server.name} found no value {seen['missing']} times, and every key was written")
        return seen["requests"], seen["per_second"], *(seen[name] / 1000 for name in ("p50_us", "p99_us", "p999_us"))

    def run_generator(self, server: Server, load: Load, slots: list[str], options: list[str]) -> dict[str, float]:
        """Runs the load generator with these options and returns its figures. Ends the program if too many requests failed."""
        ports = server.ports if load.at_all_nodes else server.ports[:1]
        command = [str(self.program), "--ports", ",".join(map(str, ports)), "--clients", str(CLIENTS), "--keys", str(load.keys)]
        command += ["--value-bytes", str(load.value_bytes)]
        if slots:
            command += ["--slots", ",".join(slots)]
        done = self.run_pinned(server, command + options)
        if done.returncode != 0:
            raise SystemExit(f"the load failed for {server.name}: {done.stderr.strip()}")
        seen = json.loads(done.stdout)
        if seen["errors"] > seen["requests"] * ERRORS_MAX or seen["errors"] and "--fill" in options:
            raise SystemExit(f"{server.name} answered {seen['errors']} of {seen['requests']} requests with an error: {seen['error']}")
        if seen["errors"]:
            print(f"  note: {server.name} answered {seen['errors']} of {seen['requests']} requests with an error: {seen['error']}", flush=True)
        return seen

    def benchmark(self, server: Server, load: Load, seconds: float) -> tuple[float, ...]:
        """Runs redis-benchmark. Returns the number of requests, requests per second, and p50, p99 and p99.9 in milliseconds."""
        if load.benchmark == "cluster":
            seconds = max(seconds, CLUSTER_SECONDS_MIN)
        operations = int(seconds * (70_000 if load.pipeline == 1 else 600_000))
        command = ["redis-benchmark", "-h", HOST, "-p", str(server.ports[0]), "-t", load.command, "-n", str(operations), "-c", str(CLIENTS)]
        command += ["-P", str(load.pipeline), "-d", str(load.value_bytes), "--precision", "3"]
        command += ["--cluster", "-r", str(KEYS_PER_SLOT)] if load.benchmark == "cluster" else ["-r", str(load.keys)]
        return operations, *parse_benchmark(self.run_pinned(server, command), server.name)

    def run_pinned(self, server: Server, command: list[str]) -> subprocess.CompletedProcess[str]:
        """Runs a command, pinned to the clients' core unless the server is unpinned."""
        pinned = [] if self.core is None or server.is_unpinned else ["taskset", "-c", str(self.core)]
        return subprocess.run(pinned + command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=RUN_SECONDS_MAX)


def chosen_slots(server: Server, load: Load) -> list[str]:
    """The slots to which the load is limited, according to the server's slot map. An empty list means no limit."""
    if load.slots is None:
        return []
    slots = slots_by(server.ports[0], load.slots)
    if not slots:
        raise SystemExit(f"{server.name}: the asked node has no slots of the kind that the row is about")
    return slots


def parse_benchmark(done: subprocess.CompletedProcess[str], what: str) -> tuple[float, float, float, float]:
    """Requests per second, and p50, p99 and p99.9 in milliseconds. Ends the program if redis-benchmark failed or printed an error."""
    said = f"{done.stdout}\n{done.stderr}".replace("\r", "\n")
    rps = re.search(r"throughput summary: ([\d.]+) requests per second", said)
    percentiles = [(float(part), float(ms)) for part, ms in re.findall(r"^([\d.]+)% <= ([\d.]+) milliseconds \(", said, re.MULTILINE)]
    if done.returncode != 0 or not rps or re.search("error", said, re.IGNORECASE):
        raise SystemExit(f"redis-benchmark failed for {what} (exit code {done.returncode}):\n{said.strip()}")
    # The first list of redis-benchmark is by percentile and ends at 100. The second one, by time, is not used.
    return float(rps[1]), *(next(ms for part, ms in percentiles if part >= wanted) for wanted in (50, 99, 99.9))
