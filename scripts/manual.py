"""Runs the redis-cli examples of the manual, for scripts/manual.sh, which stops the cluster afterwards. Argument: an empty directory.

Each block of code that mentions redis-cli is run, and so is a call in the text that has an address or a command. The rules are:

* A call begins with `redis-cli -p PORT`, with a port of the quick start. An example that cannot run there belongs in NOT_RUN.
* In a `console` block, a command follows `$ ` or the prompt of redis-cli. The other lines are its output, and `...` stands for any text.
  Elsewhere no output is shown, and the command only has to succeed.
* What a command with `&` prints later is shown after the output of the command that causes it.
* `$ cat FILE` creates the file that it shows.
* Each page begins without keys, except that Getting started continues the README.
"""

import os
import random
import re
import shlex
import signal
import socket
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
# The reasons, by the page and the beginning of the command.
NOT_RUN = {
    ("docs/getting-started.md", "target/release/ringkv status"): "its table depends on the timing",
    **{
        ("docs/installing.md", beginning): "it needs a cluster of its own, on which tests/nodes/init.rs runs it"
        for beginning in ["ringkv init", "for n in", "ringkv status --config ringkv-cluster", "haproxy -f", "redis-cli -u"]
    },
    ("docs/migrating.md", "redis-cli -p 6379 --rdb"): "it is sent to the Redis that the reader migrates from",
    ("docs/migrating.md", "redis-cli -p 6379 CLIENT PAUSE"): "it is sent to the Redis that the reader migrates from",
    ("docs/migrating.md", "ringkv import dump.rdb"): "it needs the file of the reader's Redis",
    ("docs/security.md", "RINGKV_REQUIREPASS=PASSWORD ringkv"): "it starts a node that other machines can reach",
    ("docs/security.md", "redis-cli -h 10.0.0.1"): "it needs another machine, and asks for a password",
    ("docs/sentinel.md", "scripts/start_cluster.sh"): "the cluster is running already",
    ("docs/tls.md", "redis-cli --tls"): "the quick start's cluster has no TLS",
    ("docs/tracking.md", "redis-cli -p 7001 -3"): "it needs a second client, which the page does not show",
}
# These pages kill nodes and finally stop the cluster, so they come last.
TUTORIAL = ("README.md", "docs/getting-started.md")
# Besides its ports, the cluster differs from cluster.toml in one timeout: a busy machine must not make a node look dead.
SETTINGS = {"request_timeout_ms": 2000}
NODE_PORTS = (7001, 7002, 7003)
SENTINEL_PORTS = (27001, 27002, 27003)
PORTS = NODE_PORTS + SENTINEL_PORTS
# All ports are raised by one of these amounts. They stay below 32768, from where start_cluster.sh gives a node no Sentinel port.
PORT_SHIFTS = range(3000, 5700)
START_TRIES = 5
COMMAND_SECONDS_MAX = 90
WAIT_SECONDS_MAX = 30

CODE = re.compile(r"^ *```(?P<language>\w*)\n(?P<block>.*?)^ *```|`(?P<inline>redis-cli (?:-[hp] |[A-Z])[^`]*)`", re.MULTILINE | re.DOTALL)
CALL = re.compile(r"\bredis-cli\b(?: -p (\d+))?")
PROMPT = re.compile(r"127\.0\.0\.1:(\d+)\S*> (.*)")
OTHER_COMMAND = re.compile(r"kill -9 .* \.cluster/nodes\)\"|scripts/start_cluster\.sh --restart \S+|scripts/stop_cluster\.sh|cat [\w.]+")
# What differs between runs: the times and counts of a link in INFO, and the time in the ID of a stream's entry.
VARYING = re.compile(r'(?<=_ms=)-?\d+|(?<=in_flight=)\d+|(?<=")\d{13}(?=-\d+")')
# What redis-cli adds when it subscribes, and after a slow reply.
REMARKS = re.compile(r"^(Reading messages\.\.\..*|\(\d+\.\d+s\))\n", re.MULTILINE)


class ExampleError(Exception):
    """An example is wrong, or the cluster does not do what it shows."""


@dataclass
class Example:
    """One command of the shell."""

    page: str
    line: int
    command: str
    shows_output: bool
    # The lines up to the next command.
    below: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.page}:{self.line}: {self.command}"

    def typed(self) -> str:
        """What the reader types at the prompt of redis-cli."""
        return "".join(f"{prompt[2]}\n" for line in self.below if (prompt := PROMPT.match(line)))

    def shown(self) -> str:
        """The output according to the page."""
        return "\n".join(line for line in self.below if not PROMPT.match(line))

    def exemption(self) -> tuple[str, str] | None:
        """Its key in NOT_RUN."""
        return next(((page, start) for page, start in NOT_RUN if page == self.page and self.command.startswith(start)), None)

    def check_target(self) -> None:
        """Refuses a command that is not meant for the quick start's cluster, so that it cannot reach another server."""
        ports = CALL.findall(self.command)
        if not CALL.match(self.command) and not OTHER_COMMAND.fullmatch(self.command):
            raise ExampleError("this test cannot run such a command; list it in NOT_RUN with the reason")
        if not set(ports) <= set(map(str, PORTS)) or re.search(r"\s(-[hpsu]|--cluster)\s", CALL.sub("", self.command)):
            raise ExampleError(f"it has to begin with `redis-cli -p PORT`, with one of {PORTS}, and name no other address")
        if any(prompt[1] not in ports for line in self.below if (prompt := PROMPT.match(line))):
            raise ExampleError("its prompt shows another port")

    def matches(self, output: str) -> bool:
        """Whether this is the output that the page shows. A time to live may be lower, and Sentinel may name another node."""
        if not self.shows_output:
            return "(error)" not in output
        shown, output = (VARYING.sub("0", text).strip() for text in (self.shown(), output))
        pattern = ".*".join(map(re.escape, shown.split("...")))
        if re.search(r" H?TTL ", self.command):
            pattern = re.sub(r"(?<= )\d+\b", lambda seconds: counted_down(int(seconds[0])), pattern)
        if "GET-MASTER-ADDR-BY-NAME" in self.command:
            any_node = f"({'|'.join(map(str, NODE_PORTS))})"
            pattern = re.sub(any_node, any_node, pattern)
        return re.fullmatch(pattern, output, re.DOTALL) is not None


def counted_down(seconds: int) -> str:
    """A pattern for a time to live, of which some may have passed."""
    return "(" + "|".join(map(str, range(max(seconds - WAIT_SECONDS_MAX, 0), seconds + 1))) + ")"


def examples_of(page: str) -> Iterator[Example]:
    """The examples of a page, in order."""
    text = (ROOT / page).read_text()
    for code in CODE.finditer(text):
        first = text.count("\n", 0, code.start()) + 1
        if code["inline"]:
            yield Example(page, first, code["inline"].replace("\n", " "), shows_output=False)
        elif CALL.search(code["block"]) or PROMPT.search(code["block"]):
            is_console = code["language"] == "console"
            examples: list[Example] = []
            for number, line in enumerate(textwrap.dedent(code["block"]).splitlines(), first + 1):
                if is_console and examples and not line.startswith("$ "):
                    examples[-1].below.append(line)
                elif line:
                    examples.append(Example(page, number, line.removeprefix("$ "), is_console))
            yield from examples


def becomes_true(condition: Callable[[], bool]) -> bool:
    """Waits for a condition, for WAIT_SECONDS_MAX at most."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.02)
    return True


def is_free(port: int) -> bool:
    """Whether a node could listen on this port."""
    with socket.socket() as probe, suppress(OSError):
        probe.bind(("127.0.0.1", port))
        return True
    return False


def info_ring(port: int) -> str:
    """A node's INFO ring, which is empty if the node is down."""
    with suppress(ConnectionError), socket.create_connection(("127.0.0.1", port), WAIT_SECONDS_MAX) as connection:
        connection.sendall(b"INFO ring\r\nQUIT\r\n")
        return connection.makefile().read()
    return ""


class Cluster:
    """The quick start's cluster on other ports, and a shell in which the manual's commands reach it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        # The real ports, by those of the manual.
        self.ports: dict[int, int] = {}

    def start(self) -> None:
        """Tries again if another process takes one of the ports first."""
        config = (ROOT / "cluster.toml").read_text()
        for name, value in SETTINGS.items():
            config = re.sub(rf"(?m)^{name} = .*", f"{name} = {value}", config)
        shifts = random.sample(PORT_SHIFTS, len(PORT_SHIFTS))
        free = (shift for shift in shifts if all(is_free(port + shift) for port in PORTS))
        for _ in range(START_TRIES):
            shift = next(free)
            self.ports = {port: port + shift for port in PORTS}
            (self.directory / "cluster.toml").write_text(self.with_real_ports(config))
            status, output = self.run("scripts/start_cluster.sh --config cluster.toml --fresh")
            if status == 0 and all(f":{self.ports[port]}" in output for port in SENTINEL_PORTS):
                return
            self.run("scripts/stop_cluster.sh")
            if status != 0 and "in use" not in output:
                break
        sys.exit(f"the cluster has not started with all its ports:\n{output}")

    def with_real_ports(self, text: str) -> str:
        """Replaces the ports of the manual."""
        for shown, real in self.ports.items():
            text = re.sub(rf"\b{shown}\b", str(real), text)
        return text

    def as_in_manual(self, output: str) -> str:
        """What a reader with the quick start's ports and directory would see."""
        for shown, real in self.ports.items():
            output = re.sub(rf'(?<=[":=]){real}\b', str(shown), output)
        return REMARKS.sub("", output).replace(f"{self.directory.name}/cluster", ".cluster")

    @contextmanager
    def launch(self, command: str, output: int) -> Iterator[subprocess.Popen[str]]:
        """Starts a command of the manual, and ends it with the block."""
        command = self.with_real_ports(command).replace(".cluster/", "cluster/")
        command = re.sub(r"^scripts/\S+", lambda script: f"{shlex.quote(str(ROOT / script[0]))} --dir cluster", command)
        # With --no-raw, redis-cli formats its replies as it does on a terminal.
        shell = ["bash", "-o", "pipefail", "-c", command.replace("redis-cli ", "redis-cli --no-raw ")]
        with subprocess.Popen(
            shell, cwd=self.directory, stdin=subprocess.PIPE, stdout=output, stderr=subprocess.STDOUT, text=True, start_new_session=True
        ) as process:
            try:
                yield process
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGTERM)

    def run(self, command: str, typed: str = "") -> tuple[int, str]:
        """The exit status and the output of a command."""
        with self.launch(command, subprocess.PIPE) as process:
            output, _ = process.communicate(typed, timeout=COMMAND_SECONDS_MAX)
        return process.returncode, output

    def is_settled(self) -> bool:
        """Whether the live nodes know who is up, and have delivered their writes to each other."""
        live = [info for port in NODE_PORTS if (info := info_ring(self.ports[port]))]
        return all(
            len(re.findall(r"state=up,health=alive,.*in_flight=0", info)) == len(live) - 1
            and info.count("state=down") == len(NODE_PORTS) - len(live)
            for info in live
        )


class Terminal(ExitStack):
    """Runs the examples of one page, and finally ends those that are still in the background."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.cluster = cluster
        output = cluster.directory / "background.log"
        output.unlink(missing_ok=True)
        self.background = self.enter_context(output.open("a"))
        self.unread = self.enter_context(output.open())
        self.has_jobs = False

    def check(self, example: Example) -> None:
        """Runs an example once, and compares its output."""
        example.check_target()
        if example.command.startswith("cat "):
            (self.cluster.directory / example.command.removeprefix("cat ")).write_text(example.shown() + "\n")
            return
        # A reader types slowly enough for this. Without the wait, a read with R = 1 could be stale.
        if not becomes_true(self.cluster.is_settled):
            sys.exit(f"the nodes have not settled before {example}")
        status, output = 0, ""
        if example.command.endswith("&"):
            self.enter_context(self.cluster.launch(example.command.removesuffix("&"), self.background.fileno()))
            self.has_jobs = True
        else:
            status, output = self.cluster.run(example.command, example.typed())

        def is_as_shown() -> bool:
            nonlocal output
            output += self.unread.read()
            return example.matches(self.cluster.as_in_manual(output))

        if status != 0:
            raise ExampleError(f"it exits with {status}:\n{output}")
        if not (becomes_true(is_as_shown) if self.has_jobs else is_as_shown()):
            raise ExampleError(f"the page shows:\n{example.shown()}\nbut the output is:\n{self.cluster.as_in_manual(output)}")


def count_failures(cluster: Cluster, examples: list[Example]) -> int:
    """Runs the examples of one page, and prints those that fail."""
    failures = 0
    with Terminal(cluster) as terminal:
        for example in examples:
            try:
                terminal.check(example)
            except (ExampleError, subprocess.TimeoutExpired) as error:
                failures += 1
                print(f"FAILED   {example}\n{textwrap.indent(str(error), '    ')}", flush=True)
    return failures


def main() -> None:
    """Exits with 1 if an example fails."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    pages = [*sorted({f"docs/{path.name}" for path in ROOT.glob("docs/*.md")} - set(TUTORIAL)), *TUTORIAL]
    examples = [example for page in pages for example in examples_of(page)]
    if unused := NOT_RUN.keys() - {example.exemption() for example in examples}:
        sys.exit(f"NOT_RUN lists examples that the manual does not have: {sorted(unused)}")
    by_page: dict[str, list[Example]] = {}
    for example in examples:
        if exemption := example.exemption():
            print(f"not run  {example}\n    because {NOT_RUN[exemption]}", flush=True)
        else:
            by_page.setdefault(example.page, []).append(example)
    cluster = Cluster(Path(sys.argv[1]))
    cluster.start()
    failures = 0
    for page, runnable in by_page.items():
        if page not in TUTORIAL[1:] and (reply := cluster.run("redis-cli -p 7001 FLUSHALL")[1]) != "OK\n":
            sys.exit(f"FLUSHALL before {page} has failed: {reply}")
        failures += count_failures(cluster, runnable)
    count = sum(map(len, by_page.values()))
    print(f"{count - failures} examples of {len(by_page)} pages passed, {failures} failed, and {len(examples) - count} were not run")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
