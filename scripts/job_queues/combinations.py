"""Carries out the plan of a seed while the applications are busy."""

import shutil
import time
from contextlib import ExitStack

from measure.basics import ask, child, info
from measure.faults import failed, wait_until_whole

from job_queues.plan import MAXMEMORY_BYTES, Plan, Step, Work
from job_queues.scenario import Scenario, tool

PAGE_BYTES = 100_000
FAULT_SECONDS = 1.5
# The margin by which the manual lets a process exceed a maxmemory of this size.
MARGIN_BYTES = 192 << 20


def page(number: int) -> str:
    """A value of the cache that fills the memory beside the jobs."""
    return f"{number:010}" * (PAGE_BYTES // 10)


class Operator:
    """Changes the cluster step by step."""

    def __init__(self, scenario: Scenario, processes: ExitStack) -> None:
        self.scenario = scenario
        self.processes = processes
        self.rules: set[str] = set()
        self.joins = 0

    def follow(self, plan: Plan) -> None:
        """Ends the program if a step fails, a node exceeds its margin, or a page of the cache is lost."""
        scenario = self.scenario
        print(f"{len(scenario.nodes)} nodes, {' '.join(plan.settings)}", flush=True)
        scenario.run_tool("set", *plan.settings)
        # Each node gets a third more than its memory.
        pages = 4 * MAXMEMORY_BYTES * len(scenario.nodes) // (9 * PAGE_BYTES) if plan.has_cold_values else 0
        for number in range(pages):
            ask(scenario.port, "SET", f"page:{number}", page(number))
        for number, step in enumerate(plan.steps, start=1):
            fault = f", {step.fault.name.lower()} {scenario.others[step.victim].name}" if step.fault else ""
            print(f"{number} of {len(plan.steps)}: {step.work.value}{fault}", flush=True)
            self.perform(step)
            wait_until_whole(scenario.nodes)
            scenario.run_bursts()
            if plan.has_cold_values:
                self.check_memory()
        if lost := [number for number in range(pages) if ask(scenario.port, "GET", f"page:{number}") != page(number)]:
            raise SystemExit(f"{len(lost)} of {pages} pages are lost or wrong, such as page:{lost[0]}")

    def perform(self, step: Step) -> None:
        """Does the work of a step, and lets its fault strike meanwhile."""
        scenario = self.scenario
        match step.work:
            case Work.SET:
                self.run_tool_despite_fault(step, "set", step.setting)
            case Work.CHANGE_OF_RULES:
                rule = scenario.applications[step.library].library.rule
                self.run_tool_despite_fault(step, "tags", "drop" if rule in self.rules else "add", rule, "--max-pause", "30")
                self.rules ^= {rule}
            case Work.BACKUP:
                directory = scenario.nodes[0].state / "backup"
                self.run_tool_despite_fault(step, "backup", "--to", str(directory), "--max-pause", "1000")
                shutil.rmtree(directory)
            case Work.JOIN_AND_LEAVE:
                self.joins += 1
                scenario.join(f"guest-{self.joins}", self.processes)
                self.run_tool_despite_fault(step, "leave", f"guest-{self.joins}", "--drain", "0")
            case Work.SNAPSHOTS:
                for node in scenario.nodes:
                    ask(node.port, "BGSAVE", "SCHEDULE")
                self.strike(step)

    def strike(self, step: Step) -> None:
        """Lets a node fail and return, if the step has a fault."""
        if step.fault is None:
            return
        self.scenario.order_bursts()
        with failed(self.scenario.others[step.victim], step.fault):
            time.sleep(FAULT_SECONDS)

    def run_tool_despite_fault(self, step: Step, *words: str) -> None:
        """A command may fail while a node is down. It then has to succeed once that node is back."""
        scenario = self.scenario
        path = scenario.nodes[0].state / "output"
        with path.open("wb") as output, child(tool(scenario.nodes[-1], *words), stdout=output, stderr=output) as process:
            self.strike(step)
            scenario.run_bursts_until(lambda: process.poll() is not None, words[0])
        if process.returncode == 0:
            return
        if step.fault is None:
            raise SystemExit(f"ringkv {words[0]} has failed: {path.read_text()}")
        print(f"ringkv {words[0]} is repeated after this: {path.read_text().strip()}", flush=True)
        scenario.run_tool("status", "--wait", "ready")
        scenario.run_tool(*words)

    def check_memory(self) -> None:
        """Ends the program if a node takes more than the manual allows."""
        for node in self.scenario.nodes:
            resident = int(info(node.port, "memory")["used_memory_rss"])
            if resident > MAXMEMORY_BYTES + MARGIN_BYTES:
                raise SystemExit(f"{node.name} takes {resident >> 20} MiB, with a maxmemory of {MAXMEMORY_BYTES >> 20} MiB")
