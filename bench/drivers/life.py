"""Measures changes of a cluster. scripts/life.sh runs it: life.py DIRECTORY join|many..."""

import csv
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from measure.basics import CLIENTS, HOST, TICKS_PER_SECOND, VALUE_BYTES, ask, child, info, machine, ticks
from measure.servers import free_base_port, wait_for

KEYS = 1_000_000
# Of SET and of GET in one run of redis-benchmark.
REQUESTS = 25_000
CALM_SECONDS = 8
MANY_NODES = 30


class Cluster:
    """Nodes with one thread, no disk and default settings. `stack` stops them."""

    def __init__(self, stack: ExitStack, directory: Path, nodes: int) -> None:
        self.stack, self.directory, self.port = stack, directory, free_base_port(nodes + 1)
        self.processes: list[subprocess.Popen[bytes]] = []
        directory.mkdir()
        config = directory / "cluster.toml"
        config.write_text("".join(f'[[nodes]]\nid = "node-{n + 1}"\naddr = "{HOST}:{self.port + n}"\n' for n in range(nodes)))
        for _ in range(nodes):
            self.start("--config", str(config))
        self.run("status", "--wait", "ready", "60")

    def start(self, *arguments: str) -> None:
        """Starts the next node, and waits until it listens."""
        name, port = f"node-{len(self.processes) + 1}", self.port + len(self.processes)
        with (self.directory / f"{name}.log").open("wb") as log:
            command = [os.environ["RINGKV_BIN"], *arguments, "--node", name, "--in-memory", "--threads", "1"]
            self.processes.append(self.stack.enter_context(child(command, stderr=log)))
        wait_for(lambda: bool(info(port, "server")), f"{name} does not start")

    def join(self) -> None:
        """Begins the join of a further node."""
        self.start("join", "--seed", f"{HOST}:{self.port}", "--port", str(self.port + len(self.processes)))

    def run(self, *arguments: str) -> None:
        """Runs a subcommand against the first node."""
        output([os.environ["RINGKV_BIN"], *arguments, "--addr", f"{HOST}:{self.port}"])

    def is_stable(self) -> bool:
        """Whether no change is under way."""
        return str(ask(self.port, "CLUSTER", "PROGRESS")).startswith("stable")

    def fill(self, keys: int) -> None:
        """Writes the keys that redis-benchmark uses."""
        value = "v" * VALUE_BYTES
        output(["redis-cli", "-p", str(self.port), "--pipe"], "".join(f"SET key:{n:012} {value}\r\n" for n in range(keys)))

    def pauses(self) -> str:
        """How long the first node has paused, each time."""
        return ", ".join(re.findall(r"paused_ms=(\d+)", (self.directory / "node-1.log").read_text())) + " ms"

    def load(self, name: str, is_over: Callable[[float], bool]) -> tuple[float, float]:
        """Requests per second, and the mean p99 of the runs of redis-benchmark, which fails at the first error reply."""
        command = f"redis-benchmark -p {self.port} -c {CLIENTS} -n {REQUESTS} -r {KEYS} -d {VALUE_BYTES} -t set,get --csv"
        began = time.monotonic()
        rows: list[dict[str, str]] = []
        while not rows or not is_over(time.monotonic() - began):
            rows += csv.DictReader(output(command.split()).splitlines())
        rate = statistics.harmonic_mean([float(row["rps"]) for row in rows])
        p99 = statistics.mean(float(row["p99_latency_ms"]) for row in rows)
        print(f"{name}: {rate:,.0f} requests/s, p99 {p99:.2f} ms, none failed")
        return rate, p99


def output(command: list[str], text: str = "") -> str:
    """What a program prints. Ends this one if it fails."""
    result = subprocess.run(command, input=text, capture_output=True, text=True, timeout=120, check=False)
    if result.returncode != 0:
        raise SystemExit(f"{' '.join(command)} failed: {result.stdout}{result.stderr}")
    return result.stdout


def meets(name: str, figure: float, low: float, high: float) -> bool:
    """Prints a figure beside its goal."""
    is_met = low <= figure <= high
    goal = f"{low}" if low == high else f"at least {low}" if low else f"at most {high}"
    print(f"{name}: {round(figure, 2)} (goal: {goal}){'' if is_met else '  MISSED'}")
    return is_met


def join(stack: ExitStack, directory: Path) -> list[bool]:
    """A fourth node joins under load."""
    cluster = Cluster(stack, directory, 3)
    cluster.fill(KEYS)
    before = cluster.load("three nodes", lambda seconds: seconds >= CALM_SECONDS)
    began = time.monotonic()
    cluster.join()
    during = cluster.load("during the join", lambda seconds: cluster.is_stable() or seconds > 120)
    took = time.monotonic() - began
    cluster.load("four nodes", lambda seconds: seconds >= CALM_SECONDS)
    print(f"pauses: {cluster.pauses()}")
    return [
        meets("seconds of the join", took, 0, 15),
        meets("throughput beside that before", during[0] / before[0], 0.85, float("inf")),
        meets("p99 beside that before", during[1] / before[1], 0, 2),
        meets("keys", int(str(ask(cluster.port + 3, "DBSIZE"))), KEYS, KEYS),
    ]


def many(stack: ExitStack, directory: Path) -> list[bool]:
    """Many nodes on this machine."""
    keys, began = KEYS // 10, time.monotonic()
    cluster = Cluster(stack, directory, MANY_NODES)
    print(f"{MANY_NODES} nodes have formed a cluster in {time.monotonic() - began:.1f} s")
    cluster.fill(keys)
    began = time.monotonic()
    cluster.join()
    cluster.run("status", "--wait", "stable", "100")
    joined = time.monotonic()
    cluster.run("leave", "node-2")
    print(f"a join took {joined - began:.1f} s, a leave {time.monotonic() - joined:.1f} s; pauses: {cluster.pauses()}")
    exit_code = cluster.processes.pop(1).wait(timeout=10)
    time.sleep(2)
    before = {process.pid: ticks(process.pid) for process in cluster.processes}
    time.sleep(CALM_SECONDS)
    percents = [100 * (ticks(pid) - used) / TICKS_PER_SECOND / CALM_SECONDS for pid, used in before.items()]
    return [
        meets("percent of a core for an idle node", statistics.mean(percents), 0, 1.5),
        meets("exit code of the node that has left", exit_code, 0, 0),
        meets("keys", int(str(ask(cluster.port + MANY_NODES, "DBSIZE"))), keys, keys),
    ]


def main() -> None:
    """Measures the parts that the arguments name."""
    print(machine())
    results = []
    for part in sys.argv[2:]:
        with ExitStack() as stack:
            results += {"join": join, "many": many}[part](stack, Path(sys.argv[1]) / part)
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
