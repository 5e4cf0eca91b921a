"""Keeps the applications busy while nodes fail or the cluster changes, and judges what becomes of their jobs."""

import itertools
import json
import os
import random
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from typing import Any

from measure.basics import HOST, ask, child, info
from measure.faults import Fault, Node, failed, wait_until_whole
from measure.servers import free_base_port

from job_queues.application import Application

# A node returns before the others take it for down, or after.
FAULT_SECONDS = (0.3, 2.0)
OUTAGE_SECONDS = 10
GROWN_NODES = 9
QUORUM_ERRORS = ("NOQUORUM", "INDETERMINATE")
WAIT_SECONDS_MAX = 90
POLL_SECONDS = 0.01
JOBS_SHOWN = 10


def tool(node: Node, *words: str) -> list[str]:
    """The command line that asks this node."""
    return [os.environ["RINGKV_BIN"], *words, "--addr", f"{HOST}:{node.port}"]


def sentinel_ports(nodes: list[Node]) -> list[int]:
    """They follow the data ports."""
    return [node.port + len(nodes) for node in nodes]


class Scenario:
    """The applications at the last of these nodes."""

    def __init__(self, applications: list[Application], nodes: list[Node], allows_errors: bool) -> None:
        self.applications = applications
        self.nodes = nodes
        self.port = nodes[-1].port
        self.others = nodes[:-1]
        self.allows_errors = allows_errors

    def check(self) -> None:
        """Ends the program if a process has exited, or has met an error that it must not meet."""
        for application in self.applications:
            application.require_running()
            if not self.allows_errors and application.errors():
                raise SystemExit(f"{application.library.name} has met an error")

    def order_bursts(self) -> None:
        """Gives each application further jobs."""
        for application in self.applications:
            application.order_burst()

    def wait_for_jobs(self, enough: Callable[[Iterable[bool]], bool]) -> None:
        """Waits until `any` or `all` jobs of each application's last burst have run."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while late := [each.library.name for each in self.applications if not enough(each.burst_progress())]:
            self.check()
            if time.monotonic() > deadline:
                raise SystemExit(f"jobs of {', '.join(late)} have not run within {WAIT_SECONDS_MAX} s")
            time.sleep(POLL_SECONDS)

    def run_bursts(self) -> None:
        """Lets each application run further jobs."""
        self.order_bursts()
        self.wait_for_jobs(all)

    def fail_in_turn(self, count: int) -> None:
        """Kills and hangs one node at a time. The jobs have to go on without it."""
        turns = itertools.cycle(itertools.product(self.others, (Fault.KILL, Fault.HANG)))
        for number, (node, fault) in enumerate(itertools.islice(turns, count), start=1):
            print(f"{number} of {count}: {fault.name.lower()} {node.name}", flush=True)
            self.order_bursts()
            self.wait_for_jobs(any)
            with failed(node, fault):
                time.sleep(random.uniform(*FAULT_SECONDS))
                self.wait_for_jobs(all)
                self.order_bursts()
            wait_until_whole(self.nodes)
            self.wait_for_jobs(all)
        self.run_bursts()

    def lose_quorum(self) -> None:
        """Kills one of the other nodes and hangs the rest. New jobs have to run once they are back."""
        ask(self.port, "CONFIG", "SET", "quorum-errors", "close")
        self.order_bursts()
        self.wait_for_jobs(any)
        with ExitStack() as faults:
            faults.enter_context(failed(self.others[0], Fault.KILL))
            for node in self.others[1:]:
                faults.enter_context(failed(node, Fault.HANG))
            self.order_bursts()
            time.sleep(OUTAGE_SECONDS)
        wait_until_whole(self.nodes)
        began = time.monotonic()
        self.run_bursts()
        print(f"After {OUTAGE_SECONDS} s without a quorum, all workers have run new jobs within {time.monotonic() - began:.1f} s.")

    def run_bursts_until(self, is_done: Callable[[], bool], what: str) -> None:
        """Keeps the applications busy until something has happened."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not is_done():
            if time.monotonic() > deadline:
                raise SystemExit(f"{what} has not ended within {WAIT_SECONDS_MAX} s")
            self.run_bursts()

    def run_tool(self, *words: str) -> str:
        """Runs a command of ringkv while the applications are busy, and returns its output."""
        path = self.nodes[0].state / "output"
        with path.open("wb") as output, child(tool(self.nodes[0], *words), stdout=output) as process:
            self.run_bursts_until(lambda: process.poll() is not None, words[0])
        if process.returncode != 0:
            raise SystemExit(f"ringkv {words[0]} has failed: {path.read_text()}")
        return path.read_text()

    def join(self, name: str, processes: ExitStack) -> None:
        """Adds a node."""
        state, port = self.nodes[0].state, free_base_port(1)
        log = processes.enter_context((state / f"{name}.log").open("wb"))
        options = ["--seed", f"{HOST}:{self.port}", "--node", name, "--port", str(port), "--dir", str(state / name)]
        processes.enter_context(child([os.environ["RINGKV_BIN"], "join", *options], stdout=log, stderr=log))
        self.run_bursts_until(lambda: info(port, "ring").get("topology_changing") == "0", f"the join of {name}")
        print(f"{name} has joined", flush=True)

    def grow(self, processes: ExitStack) -> None:
        """Adds the rules, and then nodes. Afterwards the keys of each job have to be together."""
        print(self.run_tool("tags", "add", *(each.library.rule for each in self.applications)), end="", flush=True)
        for number in range(len(self.nodes), GROWN_NODES):
            self.join(f"node-{number + 1}", processes)
        print(self.run_tool("status", "--wait", "stable"), end="", flush=True)
        if prefixes := json.loads(self.run_tool("top", "--json"))["tables"]["distributed_prefixes"]:
            raise SystemExit(f"these keys need distributed transactions: {prefixes}")

    def kill_masters(self) -> None:
        """Kills the master of each application in turn. New jobs have to run without it."""
        for application in self.applications:
            name = f"tag-{application.library.rule}"
            address: Any = ask(sentinel_ports(self.nodes)[0], "SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
            [master] = (node for node in self.nodes if node.port == int(address[1]))
            self.order_bursts()
            self.wait_for_jobs(any)
            with failed(master, Fault.KILL):
                began = time.monotonic()
                self.order_bursts()
                self.wait_for_jobs(any)
                print(f"Without {master.name}, the master of {name}, all workers have run new jobs within {time.monotonic() - began:.1f} s.")
            wait_until_whole(self.nodes)
            self.run_bursts()

    def finish(self, has_lost_quorum: bool) -> None:
        """Prints what has become of the jobs, and ends the program if that is not allowed."""
        self.check()
        complaints = []
        for application in self.applications:
            name = application.library.name
            problems = application.finish()
            print(f"{name}: {len(application.ordered)} jobs; " + ", ".join(f"{len(jobs)} {what}" for what, jobs in problems.items()))
            if not self.allows_errors:
                complaints += [f"jobs of {name} were {what}: {jobs[:JOBS_SHOWN]}" for what, jobs in problems.items() if jobs]
            if any(code in line for line in application.errors() for code in QUORUM_ERRORS):
                complaints.append(f"{name} has got a quorum error")
        # This includes errors that a library has passed over in silence.
        counted = [line for line in str(ask(self.port, "INFO", "errorstats")).split() if any(code in line for code in QUORUM_ERRORS)]
        if bool(counted) != has_lost_quorum:
            complaints.append(f"the node has counted {counted or 'no quorum error'}")
        if complaints:
            raise SystemExit("\n".join(complaints))
