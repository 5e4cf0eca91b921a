"""The producer and the worker of one job queue, each a process.

The producer adds a job for each id on its standard input, and reports `added ID` or, after an error, `refused ID`. The worker reports
`ran ID`. At the end of its input, the producer reports `completed ID` for each job that the library has stored as a success. A report
is a line in the file that the variable EVENTS names. Standard output and standard error get only warnings and errors.

If the variable SENTINELS lists ports, an application asks these for the master of its library's rule, and ignores its own port.
"""

import os
import signal
import subprocess
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

END_SECONDS_MAX = 120


@dataclass(frozen=True)
class Library:
    """A job queue."""

    name: str
    # The command of its application, without the role and the port.
    command: tuple[str | Path, ...]
    # So many jobs keep it busy for a few tenths of a second.
    burst: int

    @property
    def rule(self) -> str:
        """Its name for `ringkv tags`."""
        return self.name.lower()


class Application:
    """The two processes, and what they have reported."""

    def __init__(self, library: Library, port: int, directory: Path) -> None:
        self.library = library
        self.ordered: list[str] = []
        # For each event, how often it has happened to each job.
        self.events: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.events_file = directory / f"{library.name}.events"
        self.events_file.touch()
        self.errors_file = directory / f"{library.name}.errors"
        self.bytes_read = 0
        self.worker = self.start("work", port)
        self.producer = self.start("produce", port)

    def start(self, role: str, port: int) -> subprocess.Popen[bytes]:
        """Starts a process in a group of its own, so that its children can be ended with it."""
        with self.errors_file.open("ab") as errors:
            command = [*self.library.command, role, str(port)]
            environment = {**os.environ, "EVENTS": str(self.events_file), "PYTHONUNBUFFERED": "1"}
            return subprocess.Popen(
                command, env=environment, bufsize=0, stdin=subprocess.PIPE, stdout=errors, stderr=errors, start_new_session=True
            )

    def order_burst(self) -> None:
        """Has the producer add further jobs."""
        self.require_running()
        jobs = [f"job-{len(self.ordered) + number}" for number in range(self.library.burst)]
        self.ordered += jobs
        assert self.producer.stdin
        self.producer.stdin.write("".join(f"{job}\n" for job in jobs).encode())

    def jobs(self, event: str) -> Counter[str]:
        """How often this event has happened to each job so far."""
        with self.events_file.open("rb") as file:
            file.seek(self.bytes_read)
            while (line := file.readline()).endswith(b"\n"):
                self.bytes_read += len(line)
                name, job = line.decode().split()
                self.events[name][job] += 1
        return self.events[event]

    def burst_progress(self) -> list[bool]:
        """Whether each job of the last burst has run."""
        ran = self.jobs("ran")
        return [job in ran for job in self.ordered[-self.library.burst:]]

    def errors(self) -> list[str]:
        """The lines that the processes have printed."""
        return self.errors_file.read_text(errors="replace").splitlines()

    def require_running(self) -> None:
        """Ends the program if a process has exited."""
        for role, process in (("worker", self.worker), ("producer", self.producer)):
            if process.poll() is not None:
                raise SystemExit(f"the {role} of {self.library.name} has exited")

    def finish(self) -> dict[str, list[str]]:
        """Stops both processes in order. Returns the jobs for each thing that can go wrong."""
        self.require_running()
        self.worker.terminate()
        self.worker.wait(END_SECONDS_MAX)
        self.producer.communicate(timeout=END_SECONDS_MAX)
        if self.producer.returncode != 0:
            raise SystemExit(f"the producer of {self.library.name} could not read the states of its jobs")
        added, ran, completed = map(self.jobs, ("added", "ran", "completed"))
        return {
            "refused": list(self.jobs("refused")),
            "added but not run": [job for job in added if job not in ran],
            "run but not completed": [job for job in added if job in ran and job not in completed],
            "run twice": [job for job, runs in ran.items() if runs > 1],
        }

    def close(self) -> None:
        """Kills the processes that are left."""
        for process in (self.worker, self.producer):
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
