"""Runs the manual's examples for client libraries beside a node that hangs, for scripts/clients_hung_node.sh.

Each example is taken from its page as it stands, with the addresses of a local cluster, and a loop of writes is added to it.
Each node hangs in turn, since it matters which one a library asks first.
"""

import argparse
import itertools
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
PASSWORD = "PASSWORD"
# The manual gives a command 30 s. The rest is for finding another node.
PAUSE_SECONDS_MAX = 40
START_SECONDS_MAX = 120
# So many writes of different keys reach every node.
WRITES = 20

# The program around an example, by the language of its block. It prints a line for each acknowledged write.
PROGRAMS = {
    "python": """
import itertools, sys, time, redis
{prelude}
{example}
for number in itertools.count():
    key = f"key:{{number}}"
    try:
        {write}
        print("written", flush=True)
    except Exception as error:
        print(repr(error), file=sys.stderr)
    time.sleep(0.05)
""",
    "js": """
{prelude}
{example}
for (let number = 0; ; number += 1) {{
  const key = `key:${{number}}`;
  await {write}.then(() => console.log("written"), console.error);
  await new Promise((resolve) => setTimeout(resolve, 50));
}}
""",
    "java": """
import java.time.Duration;
import java.util.Set;
import redis.clients.jedis.*;
class Writer {{
  public static void main(String[] arguments) throws InterruptedException {{
    {example}
    for (int number = 0; ; number++) {{
      String key = "key:" + number;
      try {{
        {write};
        System.out.println("written");
      }} catch (RuntimeException error) {{
        System.err.println(error);
      }}
      Thread.sleep(50);
    }}
  }}
}}
""",
    "go": """
package main
import ("context"; "fmt"; "log"; "time"; "github.com/redis/go-redis/v9")
func main() {{
  ctx := context.Background()
  {example}
  for number := 0; ; number++ {{
    key := fmt.Sprint("key:", number)
    if err = {write}; err == nil {{ fmt.Println("written") }} else {{ log.Println(err) }}
    time.Sleep(50 * time.Millisecond)
  }}
}}
""",
    "ruby": """
require "sidekiq"
$stdout.sync = true
{example}
(0..).each do |number|
  key = "key:#{{number}}"
  begin
    {write}
    puts "written"
  rescue StandardError => error
    warn error.inspect
  end
  sleep 0.05
end
""",
}


@dataclass(frozen=True)
class Example:
    name: str
    page: str
    language: str
    # Text that no other block of that page and language has.
    marker: str
    # An expression that writes `key` with the example's client.
    write: str
    # What the page takes for granted.
    prelude: str = ""

    def code(self) -> str:
        blocks = re.findall(rf"(?ms)^```{self.language}\n(.*?)^```", (ROOT / "docs" / self.page).read_text())
        [block] = [block for block in blocks if self.marker in block]
        return str(block)


BULLMQ = 'import { Queue, Worker } from "bullmq";\nimport { Redis } from "ioredis";\nconst send = () => {};'
CELERY = "import celery\napp = celery.Celery()"
EXAMPLES = [
    Example("redis-py, cluster", "clients.md", "python", "RedisCluster", "cluster.set(key, 1)"),
    Example("ioredis, cluster", "clients.md", "js", "new Cluster", "cluster.set(key, 1)"),
    Example("Jedis, cluster", "clients.md", "java", "RedisClusterClient", 'cluster.set(key, "1")'),
    Example("go-redis, cluster", "clients.md", "go", "NewClusterClient", "cluster.Set(ctx, key, 1, 0).Err()"),
    Example("redis-py, all addresses", "failover.md", "python", "RedisCluster", "client.set(key, 1)"),
    Example("redis-py, Sentinel", "failover.md", "python", "redis.Sentinel", "client.set(key, 1)"),
    Example("BullMQ, Sentinel", "failover.md", "js", "new Queue", "queue.add(key, {}).then(() => client.set(key, 1))", BULLMQ),
    Example("Sidekiq, Sentinel", "failover.md", "ruby", "Sidekiq", 'Sidekiq::Client.push("class" => "Mail", "args" => [key])'),
    Example("Celery, Sentinel", "failover.md", "python", "broker_url", 'app.send_task("mail", [key]).forget()', CELERY),
]


def becomes_true(condition: Callable[[], bool], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


def start(stack: ExitStack, command: list[str], log: Path, output: int | None = None) -> subprocess.Popen[str]:
    """Starts a process that ends with `stack`."""
    errors = stack.enter_context(log.open("a"))
    process = stack.enter_context(subprocess.Popen(command, stdout=output or errors, stderr=errors, text=True))
    stack.callback(process.kill)
    return process


class Cluster:
    """Three nodes with the same ports at three addresses. They have a password if `is_protected`."""

    def __init__(self, stack: ExitStack, binary: str, state: Path, *, is_protected: bool) -> None:
        with socket.create_server((HOSTS[0], 0)) as first, socket.create_server((HOSTS[0], 0)) as second:
            self.port: int = first.getsockname()[1]
            self.sentinel_port: int = second.getsockname()[1]
        config = state / f"cluster-{self.port}.toml"
        password = f'requirepass = "{PASSWORD}"\n' if is_protected else ""
        nodes = "".join(f'[[nodes]]\nid = "{host}"\naddr = "{host}:{self.port}"\n' for host in HOSTS)
        config.write_text(f"[server]\nin_memory = true\nsentinel_port = {self.sentinel_port}\n{password}{nodes}")
        self._ringkv = [binary, "--config", str(config)]
        self.nodes = [start(stack, [*self._ringkv, "--node", host, "--threads", "1"], state / "nodes.log") for host in HOSTS]

    def wait_ready(self) -> None:
        subprocess.run([*self._ringkv, "status", "--wait", "ready"], check=True, capture_output=True)

    def localize(self, code: str) -> str:
        """Replaces the manual's addresses: those of the quick start, and 10.0.0.1 to 10.0.0.3."""
        code = re.sub(r"127\.0\.0\.1(\D{1,10})700([123])", r"127.0.0.\2\g<1>7001", code).replace("10.0.0.", "127.0.0.")
        return re.sub(r"\b(7001|26379)\b", lambda port: str(self.port if port[0] == "7001" else self.sentinel_port), code)


def prepare(example: Example, cluster: Cluster, options: argparse.Namespace) -> list[str]:
    """Writes the program of an example, and returns the command that runs it."""
    # The loop needs the connections that the example closes at its end.
    code = re.sub(r"(?m)^.*\.quit\(\).*$", "", cluster.localize(example.code()))
    source = options.state / f"example{EXAMPLES.index(example)}.{'mjs' if example.language == 'js' else example.language}"
    source.write_text(PROGRAMS[example.language].format(prelude=example.prelude, example=code, write=example.write))
    if example.language == "go":
        subprocess.run(["go", "build", "-o", source.with_suffix(""), source], cwd=options.go_project, check=True)
        return [str(source.with_suffix(""))]
    return [{"python": sys.executable, "js": "node", "java": "java", "ruby": "ruby"}[example.language], str(source)]


class Writer:
    """A running example, and the times of its acknowledged writes."""

    def __init__(self, stack: ExitStack, command: list[str], log: Path) -> None:
        self._times: list[float] = []
        self._process = start(stack, command, log, subprocess.PIPE)
        reader = threading.Thread(target=self._read)
        reader.start()
        # In reverse order: the reader has to reach the end of the pipe before that is closed.
        stack.callback(reader.join)
        stack.callback(self._process.kill)

    def _read(self) -> None:
        for line in self._process.stdout or []:
            if line == "written\n":
                self._times.append(time.monotonic())

    def has_written_since(self, moment: float) -> bool:
        return len(self._times) >= WRITES and self._times[-WRITES] > moment

    def longest_pause_since(self, moment: float) -> float:
        pairs = itertools.pairwise([*self._times, time.monotonic()])
        return max(later - earlier for earlier, later in pairs if later > moment)


def count_failures(clusters: list[Cluster], victim: int, commands: dict[Example, list[str]], state: Path) -> int:
    """Lets one node of each cluster hang, and prints the pause of each example."""
    for cluster in clusters:
        cluster.wait_ready()
    with ExitStack() as stack:
        writers = {example: Writer(stack, command, state / f"{example.name}.log") for example, command in commands.items()}

        def idle_since(moment: float) -> list[str]:
            return [example.name for example, writer in writers.items() if not writer.has_written_since(moment)]

        if not becomes_true(lambda: not idle_since(0), START_SECONDS_MAX):
            sys.exit(f"FAILED: these do not write: {idle_since(0)}")
        began = time.monotonic()
        for cluster in clusters:
            cluster.nodes[victim].send_signal(signal.SIGSTOP)
            stack.callback(cluster.nodes[victim].send_signal, signal.SIGCONT)
        becomes_true(lambda: not idle_since(began), 2 * PAUSE_SECONDS_MAX)
        failures = 0
        for example, writer in writers.items():
            pause = writer.longest_pause_since(began)
            goes_on = writer.has_written_since(began) and pause <= PAUSE_SECONDS_MAX
            failures += not goes_on
            print(f"{'ok' if goes_on else 'FAILED':6} node {victim + 1} hangs, {example.name}: {pause:.1f} s", flush=True)
    return failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--state", type=Path, required=True, help="a directory in which Node.js finds its packages")
    parser.add_argument("--go-project", type=Path, required=True)
    parser.add_argument("languages", nargs="+", choices=PROGRAMS)
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with ExitStack() as stack:
        examples = [example for example in EXAMPLES if example.language in options.languages]
        protections = {PASSWORD in example.code() for example in examples}
        clusters = {flag: Cluster(stack, options.binary, options.state, is_protected=flag) for flag in protections}
        commands = {example: prepare(example, clusters[PASSWORD in example.code()], options) for example in examples}
        failures = sum(count_failures(list(clusters.values()), victim, commands, options.state) for victim in range(len(HOSTS)))
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
