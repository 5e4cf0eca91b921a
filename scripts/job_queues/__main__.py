"""Takes the applications through the faults of scripts/job_queue_soak.sh.

All of them use the last node, because transactions and scripts are mostly carried out by the first. They get their jobs in bursts, so
they are at full load whenever a node fails or returns, and use little processor time in between.
"""

import argparse
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

from measure.faults import nodes_of

from job_queues.application import Application, Library
from job_queues.combinations import Operator
from job_queues.plan import draw
from job_queues.scenario import WAIT_SECONDS_MAX, Scenario, sentinel_ports, tool

HERE = Path(__file__).resolve().parent
CELERY = Library("Celery", (sys.executable, "-m", "job_queues.celery_app"), burst=30)
RQ = Library("RQ", (sys.executable, "-m", "job_queues.rq_app"), burst=8)
BULLMQ = Library("BullMQ", ("node", HERE.parents[1] / "target/bullmq/app.mjs"), burst=100)
SIDEKIQ = Library("Sidekiq", ("ruby", HERE / "sidekiq_app.rb"), burst=100)

ERROR_LINES_SHOWN = 15


def main() -> None:
    """Runs one scenario, and shows the applications' errors if it fails."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--state", type=Path, required=True)
    parser.add_argument("--faults", type=int, required=True)
    parser.add_argument("--scenario", choices=["faults", "outage", "growth", "sentinel", "combinations"], required=True)
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    nodes = nodes_of(arguments.state)
    allows_errors = arguments.scenario in ("outage", "sentinel")
    libraries = [CELERY, RQ, BULLMQ, SIDEKIQ] if allows_errors else [CELERY, RQ, BULLMQ]
    if arguments.scenario == "sentinel":
        subprocess.run(tool(nodes[0], "tags", "add", *(library.rule for library in libraries)), check=True, timeout=WAIT_SECONDS_MAX)
        os.environ["SENTINELS"] = " ".join(map(str, sentinel_ports(nodes)))
    with ExitStack() as stack:
        applications = [stack.enter_context(closing(Application(library, nodes[-1].port, arguments.state))) for library in libraries]
        scenario = Scenario(applications, nodes, allows_errors)
        try:
            scenario.run_bursts()
            match arguments.scenario:
                case "outage":
                    scenario.lose_quorum()
                case "growth":
                    scenario.grow(stack)
                case "sentinel":
                    scenario.kill_masters()
                case "combinations":
                    Operator(scenario, stack).follow(draw(arguments.seed, arguments.faults, len(scenario.others), len(libraries)))
                case _:
                    scenario.fail_in_turn(arguments.faults)
            scenario.finish(has_lost_quorum=arguments.scenario == "outage")
        except BaseException:
            for application in applications:
                for line in application.errors()[-ERROR_LINES_SHOWN:]:
                    print(f"{application.library.name}: {line}", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
