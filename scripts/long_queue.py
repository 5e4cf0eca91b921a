"""The steps of long_queue.sh. With the arguments `work` and a URL, it is the worker."""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import redis  # type: ignore[import-not-found]
from celery import Celery  # type: ignore[import-not-found]

TOOL_MIB_MAX = 100
MARGIN_MIB_MIN = 192
MARGIN_SHARE = 0.4
ARGUMENT_BYTES = 6000
QUEUE = "celery"
WAIT_SECONDS_MAX = 120


def application(url: str) -> tuple[Any, Any]:
    """Celery, and its only task. Each job counts itself and queues another one, so the list keeps its length."""
    app = Celery(broker=url)
    counter = redis.Redis.from_url(url)

    def run(argument: str) -> None:
        task.delay(argument)
        counter.incr("done")
        time.sleep(0.005)

    task = app.task(run, name="run")
    return app, task


def new_id() -> bytes:
    return str(uuid.uuid4()).encode()


def wait_until(what: str, is_true: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not is_true():
        if time.monotonic() > deadline:
            raise SystemExit(f"not within {WAIT_SECONDS_MAX} s: {what}")
        time.sleep(0.1)


class Process:
    """A child whose output goes to a file, and whose peak of resident memory is known after its end, too."""

    def __init__(self, name: str, words: list[str], directory: Path) -> None:
        self.name = name
        self.log = directory / f"{name}.log"
        with self.log.open("w") as log:
            self.pid = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log).pid
        self.exit_code: int | None = None
        self.peak_kib = 0

    def is_running(self) -> bool:
        if self.exit_code is None:
            peaks = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.pid}/status").read_text())
            self.peak_kib = max([self.peak_kib, *map(int, peaks)])
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            self.exit_code = os.waitstatus_to_exitcode(status) if pid else None
        return self.exit_code is None

    def peak_mib(self) -> int:
        self.is_running()
        return self.peak_kib >> 10

    def send(self, number: signal.Signals) -> None:
        if self.is_running():
            os.kill(self.pid, number)

    def finish(self) -> None:
        wait_until(f"{self.name} ends", lambda: not self.is_running())
        if self.exit_code:
            raise SystemExit(f"{self.name} ended with {self.exit_code}:\n{self.log.read_text()[-3000:]}")


class Trial:
    def __init__(self, arguments: argparse.Namespace, cleanup: ExitStack) -> None:
        self.arguments = arguments
        self.cleanup = cleanup
        self.directory = Path(arguments.dir)
        self.address = f"127.0.0.1:{arguments.port}"
        self.url = f"redis://{self.address}"
        self.client = redis.Redis.from_url(self.url, socket_timeout=60)
        self.cap_mib = arguments.maxmemory_mib + max(MARGIN_MIB_MIN, int(MARGIN_SHARE * arguments.maxmemory_mib))
        self.nodes: list[Process] = []
        self.tools: list[Process] = []
        self.step_began = time.monotonic()

    def start(self, name: str, words: list[str]) -> Process:
        process = Process(name, words, self.directory)
        self.cleanup.callback(process.send, signal.SIGKILL)
        return process

    def start_node(self, number: int, *words: str) -> None:
        name = f"node-{number}"
        options = ["--node", name, "--dir", str(self.directory / name), "--maxmemory", f"{self.arguments.maxmemory_mib}mb"]
        self.nodes.append(self.start(name, [self.arguments.binary, *words, *options]))

    def start_tool(self, *words: str) -> Process:
        self.tools.append(self.start(words[0], [self.arguments.binary, *words, "--addr", self.address]))
        return self.tools[-1]

    def start_cluster(self) -> None:
        config = self.directory / "cluster.toml"
        tables = [f'[[nodes]]\nid = "node-{index + 1}"\naddr = "127.0.0.1:{self.arguments.port + index}"\n' for index in range(3)]
        config.write_text("[cluster]\nreplication_factor = 3\nwrite_quorum = 2\n" + "".join(tables))
        for number in 1, 2, 3:
            self.start_node(number, "--config", str(config))
        self.start_tool("status", "--wait", "ready").finish()

    def fill(self) -> int:
        """Queues copies of one job until the list has its size, and returns their number."""
        _, task = application(self.url)
        first_id = task.delay("x" * ARGUMENT_BYTES).id.encode()
        message = self.client.lindex(QUEUE, 0)
        tag = json.loads(message)["properties"]["delivery_tag"].encode()
        count = int(self.arguments.list_mb * 1_000_000 // len(message))
        for _ in range(count - 1):
            self.client.lpush(QUEUE, message.replace(first_id, new_id()).replace(tag, new_id()))
        return count

    def done(self) -> int:
        return int(self.client.get("done") or 0)

    def end_step(self, name: str) -> None:
        """Prints the peaks so far, and fails if one is too high."""
        peaks = {process.name: process.peak_mib() for process in self.nodes + self.tools if process.name != "status"}
        print(f"{name}: {time.monotonic() - self.step_began:.0f} s, {self.done()} jobs done, peaks in MiB {peaks}", flush=True)
        self.step_began = time.monotonic()
        limits = [(node, self.cap_mib) for node in self.nodes] + [(tool, TOOL_MIB_MAX - 1) for tool in self.tools]
        for process, limit in limits:
            if process.peak_mib() > limit:
                raise SystemExit(f"{process.name} has taken {process.peak_mib()} MiB, where {limit} are allowed")

    def wait_for_moment(self, backup: Process) -> None:
        """Waits until the backup has stored a moment that began after the call."""
        def moments() -> int:
            return len(list(self.directory.glob("backups/*/*/*.changes")))

        count = moments() + 2
        wait_until("a moment is stored", lambda: moments() >= count or not backup.is_running())
        if not backup.is_running():
            raise SystemExit(f"the backup has ended:\n{backup.log.read_text()[-3000:]}")

    def run(self) -> None:
        self.start_cluster()
        jobs = self.fill()
        worker = self.start("worker", [sys.executable, __file__, "work", self.url])
        wait_until("the worker runs", self.done)
        self.end_step(f"{jobs} jobs are queued")

        backups = str(self.directory / "backups")
        backup = self.start_tool("backup", "--to", backups, "--keep", "1", "--every", "1")
        self.wait_for_moment(backup)
        self.end_step("continuous backup")

        epoch = self.client.info("everything")["topology_epoch"]
        self.start_node(4, "join", "--seed", self.address, "--port", str(self.arguments.port + 3))
        wait_until("the join begins", lambda: self.client.info("everything")["topology_epoch"] > epoch)
        self.start_tool("status", "--wait", "stable", str(WAIT_SECONDS_MAX)).finish()
        self.end_step("join")

        # After this, the new node has the list in any case.
        self.start_tool("leave", "node-2").finish()
        self.wait_for_moment(backup)
        self.end_step("leave")

        worker.send(signal.SIGTERM)
        worker.finish()
        self.wait_for_moment(backup)
        backup.send(signal.SIGINT)
        backup.finish()
        before = (self.client.llen(QUEUE), self.client.lindex(QUEUE, jobs // 2), self.done())
        self.start_tool("restore", "--from", backups, "--flush-target").finish()
        after = (self.client.llen(QUEUE), self.client.lindex(QUEUE, jobs // 2), self.done())
        self.end_step("restore")

        killed = self.nodes.pop(2)
        killed.send(signal.SIGKILL)
        wait_until("the node has ended", lambda: not killed.is_running())
        self.start_node(3, "--config", str(self.directory / "cluster.toml"))
        self.start_tool("status", "--wait", "ready", str(WAIT_SECONDS_MAX)).finish()
        self.end_step("kill and start")
        if before[0] != jobs or after != before:
            raise SystemExit(f"of {jobs} jobs, {before[0]} were left before the restore and {after[0]} after it, or they differ")
        dead = [node.name for node in self.nodes if node.name != "node-2" and not node.is_running()]
        if dead:
            raise SystemExit(f"these nodes have ended: {dead}")
        print(f"no node has exceeded {self.cap_mib} MiB, and no job is lost")


def main() -> None:
    if sys.argv[1] == "work":
        app, _ = application(sys.argv[2])
        app.worker_main(["--quiet", "worker", "--pool=solo", "--loglevel=WARNING"])
        return
    parser = argparse.ArgumentParser()
    for name in "--binary", "--dir":
        parser.add_argument(name, required=True)
    for name in "--port", "--list-mb", "--maxmemory-mib":
        parser.add_argument(name, type=int, required=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("it was stopped"))
    with ExitStack() as cleanup:
        Trial(parser.parse_args(), cleanup).run()


if __name__ == "__main__":
    main()
