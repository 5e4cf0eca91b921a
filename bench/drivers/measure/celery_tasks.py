"""Tasks per second through Celery, for bench/drivers/applications_bench.py. Arguments: the seconds of each phase, and the ports.

First producers send tasks, then workers run them; each is a process. Prints one line of JSON, as bullmq/jobs.mjs does. An error of a
producer ends the program.
"""

import json
import multiprocessing
import signal
import sys
import time
import warnings
from collections.abc import Callable, Sequence

from celery import Celery, signals  # type: ignore[import-not-found]

# As many for a single server as for a cluster of three, so that the clients are the same.
PROCESSES_MIN = 3
START_SECONDS_MAX = 60
POLL_SECONDS = 0.01
TASK = "send_mail"
ARGUMENTS = ("someone@example.com", "x" * 200)

FORK = multiprocessing.get_context("fork")
# The tasks that were sent or run in the current phase.
DONE = FORK.Value("q")

# What a process does at a port. It calls the function when it is ready, and goes on until it is killed.
Role = Callable[[int, Callable[[], object]], None]


def count_task(*_: str) -> None:
    """The body of the task."""
    with DONE.get_lock():
        DONE.value += 1


def produce(port: int, wait_for_start: Callable[[], object]) -> None:
    """Sends tasks one by one."""
    task = Celery(broker=f"redis://127.0.0.1:{port}").task(name=TASK)(count_task)
    # The first task opens the connection.
    task.delay(*ARGUMENTS)
    wait_for_start()
    while True:
        task.delay(*ARGUMENTS)
        count_task()


def work(port: int, wait_for_start: Callable[[], object]) -> None:
    """Runs tasks in the worker's own process, as a pool of processes would only add to the client's share."""
    app = Celery(broker=f"redis://127.0.0.1:{port}")
    app.task(name=TASK)(count_task)
    signals.worker_ready.connect(lambda **_: wait_for_start(), weak=False)
    name = multiprocessing.current_process().name
    app.Worker(hostname=name, pool="solo", loglevel="ERROR", quiet=True, without_mingle=True, without_gossip=True).start()


def run_phase(role: Role, ports: Sequence[int], seconds: float, tasks_max: int) -> tuple[int, float]:
    """Returns the number of tasks, and the time. Ends early after `tasks_max` tasks."""
    count = max(len(ports), PROCESSES_MIN)
    start = FORK.Barrier(count + 1, timeout=START_SECONDS_MAX)
    processes = [FORK.Process(target=role, args=(ports[number % len(ports)], start.wait)) for number in range(count)]
    DONE.value = 0
    try:
        for process in processes:
            process.start()
        start.wait()
        began = time.monotonic()
        while DONE.value < tasks_max and time.monotonic() - began < seconds:
            time.sleep(POLL_SECONDS)
        if not all(process.is_alive() for process in processes):
            sys.exit("a process of Celery has failed, see above")
        return DONE.value, time.monotonic() - began
    finally:
        # With the lock held here, no process is killed while it holds it.
        with DONE.get_lock():
            for child in multiprocessing.active_children():
                child.kill()
                child.join()


def main() -> None:
    """Runs both phases."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # In a container the user is often root, of which each worker would warn.
    warnings.filterwarnings("ignore", message="You're running the worker with superuser")
    seconds, ports = float(sys.argv[1]), [int(port) for port in sys.argv[2:]]
    sent = run_phase(produce, ports, seconds, tasks_max=sys.maxsize)
    phases = {"delay": sent, "workers": run_phase(work, ports, seconds, tasks_max=sent[0])}
    print(json.dumps({name: {"per_second": tasks / took, "errors": {}} for name, (tasks, took) in phases.items()}))


if __name__ == "__main__":
    main()
