"""Counts a node's instructions per operation with callgrind, for scripts/budget.sh. Uses only the standard library.

A figure is the number of instructions that one process executes in user space during a run, divided by the number of operations in
that run. Unlike processor time it is reproducible, as it depends neither on the machine's speed nor on other programs. It contains
neither the instructions that the kernel executes for the process nor the cost of cache misses.

  local-set, local-get    A single node with one worker thread and 100,000 keys. In each round, 50 clients send 16 commands each
                          (16-byte keys, 64-byte values) over TCP and wait for the 16 replies. The keys come in a fixed
                          pseudo-random order. Everything from epoll to the write of the replies is counted.
  limited-get             As local-get, for a user who may only read, and only keys with a prefix. The difference is the cost of ACL.
  decode-set, decode-get  The part of these figures that `RequestDecoder::decode_up_to` and the functions that it calls take: from
                          received bytes to a request with its arguments.
  coordinator-set         The same SETs, sent to one of three nodes with N=3 W=2, which has a copy of every key itself. Only this
                          node is counted: its work for the client, for its own copy, and for the two other replicas. The other
                          nodes run without valgrind.
  coordinator-get         The GETs of local-get at that node, which has another replica check their versions.
  local-incr, local-hset  The same single node and clients, on 1,600 counters or hashes. No key occurs twice in a round, so no
                          update waits for another one. HSET overwrites the only field of its hash.
  local-exec              MULTI, an INCR and an HSET of two keys in one slot, and EXEC. The four commands are one operation.
  local-script            EVALSHA of a script that makes the same two calls on the keys that it is given.
  local-series            The transaction of local-exec, but all 16 of a pipeline have the same two keys, so each depends on the last.
  local-group             A transaction of two SETs. All clients have the same two keys, so their pipelines wait for each other.
  coordinator-incr, coordinator-hset, coordinator-exec, coordinator-script, coordinator-series, coordinator-group
                          The same updates, sent to one of three nodes, which is counted as for coordinator-set. All their keys
                          have this node as their first replica, so it proposes each update itself and forwards none.
  lone-incr, lone-setbit  One client, which waits for each reply, at one of four nodes with N=3. That node is the first replica of the
                          key, so each update has a round of its own there. The bitmap has 12 MB.
  lone-forwarded          The same INCR of a key of which the node has no copy, so it only forwards the update.

Before the counting begins, the node is started and filled, and a few rounds warm it up. Periodic work (comparing replicas, cleaning
up) is not counted, as a slower machine does more of it per operation. The slow log is off, as every request is slow under valgrind.

A node limits the time of a script, a group, a round and a client's turn to some milliseconds, and divides or repeats work that takes
longer. Under valgrind that would happen at random. So for updates, the counted node's clock stands still while it works
(paused_clock.c). The node is also stopped while the clients send, so that it always finds the same requests together.
"""

import argparse
import binascii
import hashlib
import itertools
import os
import random
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from measure.basics import build_preload, masters, slots_by

HOST = "127.0.0.1"
KEYS = 100_000
VALUE = b"v" * 64
CLIENTS = 50
PIPELINE = 16
BATCH_OPERATIONS = CLIENTS * PIPELINE
# Rounds before and during the counting. In each round every client sends one pipeline.
WARM_ROUNDS = 10
ROUNDS = 25
# How many times the rounds are counted. The result is the median, as the other nodes' replies may be batched differently once.
WINDOWS = 3
# Updates take up to 50 times the instructions of a GET, so they have fewer keys and fewer rounds.
UPDATE_ROUNDS = 2
UPDATE_KEYS = UPDATE_ROUNDS * BATCH_OPERATIONS
# With fewer, what the peers ask for periodically would make up some percent of the count.
LONE_OPERATIONS = 1000
BITMAP_BITS = 10**8
SLOTS = 16384
FILL_BATCH = 1000
# How far a measure may differ from its budget: memcpy depends on the processor, and the generated code on the compiler.
TOLERANCE = 0.03
# Timeout of every wait. A node under valgrind is some 50 times slower than without it.
SECONDS_MAX = 60
# The longest that a node accepts. It trims its ledger ten times in this time, which costs the updates after it up to a tenth more
# in the allocator. With a shorter one, the speed of the machine would decide how many of the counted windows that strikes.
REQUEST_TIMEOUT_MS = 600_000
# With more nodes than copies, the counted node starts last and waits for one timeout before it catches up.
SHORT_REQUEST_TIMEOUT_MS = 10_000
ANTI_ENTROPY_MS = 3_600_000
START_TRIES = 5

# The functions of periodic work, which is not counted, as a slower machine does more of it per operation.
BACKGROUND = (
    "ringkv_cluster::coordinator::ledger::floors::run",
    "ringkv_cluster::node::janitor::run",
    "ringkv_cluster::node::pace::probe::run",
    "ringkv_cluster::node::repair::anti_entropy::run",
    "ringkv_cluster::replica::hints::delivery::run",
    "ringkv_cluster::node::repair::catch_up::run",
    "ringkv::server::accept::close_idle",
    "ringkv::server::rates::sample",
)
DECODER = "ringkv_base::codec::request_decoder::RequestDecoder::decode_up_to"
UPDATE_NAMES = ("incr", "hset", "exec", "script", "series", "group")
LONE_NAMES = ("incr", "setbit", "forwarded")
# The profile of each measure, and the function whose instructions count (`None`: the whole profile).
SOURCES = {
    "decode-set": ("local-set", DECODER),
    "decode-get": ("local-get", DECODER),
    "local-set": ("local-set", None),
    "local-get": ("local-get", None),
    "limited-get": ("limited-get", None),
    "coordinator-set": ("coordinator-set", None),
    "coordinator-get": ("coordinator-get", None),
} | {f"{kind}-{name}": (f"{kind}-{name}", None) for kind in ("local", "coordinator") for name in UPDATE_NAMES}
SOURCES |= {f"lone-{name}": (f"lone-{name}", None) for name in LONE_NAMES}
MEASURES = tuple(SOURCES)


# ---- the load ----


def key(number: int) -> bytes:
    """A key of 16 bytes."""
    return b"key:%012d" % number


def set_request(number: int) -> bytes:
    """SET of one key."""
    return b"*3\r\n$3\r\nSET\r\n$16\r\n%s\r\n$%d\r\n%s\r\n" % (key(number), len(VALUE), VALUE)


def get_request(number: int) -> bytes:
    """GET of one key."""
    return b"*2\r\n$3\r\nGET\r\n$16\r\n%s\r\n" % key(number)


REQUESTS = {"set": (set_request, b"+OK\r\n"), "get": (get_request, b"$%d\r\n%s\r\n" % (len(VALUE), VALUE))}


def encode(*arguments: bytes) -> bytes:
    """A command as a client sends it."""
    return b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%s\r\n" % (len(one), one) for one in arguments)


SCRIPT = b"redis.call('HSET', KEYS[2], 'field', ARGV[1]) return redis.call('INCR', KEYS[1])"
SCRIPT_SHA = hashlib.sha1(SCRIPT).hexdigest().encode()


@dataclass(frozen=True)
class Update:
    """A kind of update. Each kind has keys of its own, which begin with a hash tag."""

    # The request for the keys of a tag.
    request: Callable[[bytes], bytes]
    # The reply to the n-th request for the keys of one tag.
    reply: Callable[[int], bytes]
    # How many consecutive requests have the same tag.
    requests_per_tag: int = 1


# What precedes the two results of a transaction.
QUEUED = b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n"


def multi(*commands: bytes) -> bytes:
    """These commands as a transaction."""
    return encode(b"MULTI") + b"".join(commands) + encode(b"EXEC")


def transaction(name: bytes, requests_per_tag: int) -> Update:
    """An INCR and an HSET, of keys that have this name after their tag."""
    return Update(
        lambda tag: multi(encode(b"INCR", b"%s:%s-n" % (tag, name)), encode(b"HSET", b"%s:%s-h" % (tag, name), b"field", VALUE)),
        lambda n: QUEUED + b":%d\r\n:%d\r\n" % (n, n == 1),
        requests_per_tag,
    )


UPDATES = {
    "incr": Update(lambda tag: encode(b"INCR", tag + b":incr"), lambda n: b":%d\r\n" % n),
    "hset": Update(lambda tag: encode(b"HSET", tag + b":hset", b"field", VALUE), lambda n: b":%d\r\n" % (n == 1)),
    "exec": transaction(b"ex", requests_per_tag=1),
    "script": Update(
        lambda tag: encode(b"EVALSHA", SCRIPT_SHA, b"2", tag + b":sc-n", tag + b":sc-h", VALUE), lambda n: b":%d\r\n" % n
    ),
    "series": transaction(b"se", requests_per_tag=PIPELINE),
    "group": Update(
        lambda tag: multi(encode(b"SET", tag + b":gr-a", VALUE), encode(b"SET", tag + b":gr-b", VALUE)),
        lambda _: QUEUED + b"+OK\r\n+OK\r\n",
        requests_per_tag=UPDATE_KEYS,
    ),
}


def tags_in(slots: set[int]) -> list[bytes]:
    """The hash tags of the updates' keys: the first that fall into these slots."""
    numbers = (b"%09d" % number for number in itertools.count())
    tags = (b"{%s}" % number for number in numbers if binascii.crc_hqx(number, 0) % SLOTS in slots)
    return list(itertools.islice(tags, UPDATE_KEYS))


class Clients:
    """All connections to one node. In each round every client sends one pipeline and waits for its replies."""

    def __init__(self, port: int) -> None:
        self.sockets = [socket.create_connection((HOST, port), timeout=SECONDS_MAX) for _ in range(CLIENTS)]
        for connection in self.sockets:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def fill(self) -> None:
        """Writes every key."""
        connection = self.sockets[0]
        for start in range(0, KEYS, FILL_BATCH):
            connection.sendall(b"".join(set_request(number) for number in range(start, start + FILL_BATCH)))
            expect(connection, REQUESTS["set"][1] * FILL_BATCH)

    def run(self, command: str, rounds: int, order: random.Random) -> None:
        """Runs rounds of one command, with keys in the given order."""
        request, reply = REQUESTS[command]
        for _ in range(rounds):
            batches = [b"".join(request(order.randrange(KEYS)) for _ in range(PIPELINE)) for _ in self.sockets]
            for connection, batch in zip(self.sockets, batches):
                connection.sendall(batch)
            for connection in self.sockets:
                expect(connection, reply * PIPELINE)

    def update(self, node: "Node", update: Update, tags: list[bytes], passes: Iterator[int]) -> None:
        """Runs `UPDATE_ROUNDS` rounds, with one turn of each tag. `passes` counts these calls from 0."""
        per_tag = update.requests_per_tag
        this_pass = next(passes)
        earlier = this_pass * per_tag
        # The cost of finding a key depends on the node's random seed for hashes. With one tag for all requests that does not average
        # out, so each pass takes another.
        if per_tag == UPDATE_KEYS:
            tags = tags[this_pass:]
        replies = b"".join(update.reply(earlier + at % per_tag + 1) for at in range(PIPELINE))
        requests = (update.request(tag) for tag in tags for _ in range(per_tag))
        for _ in range(UPDATE_ROUNDS):
            batches = [b"".join(itertools.islice(requests, PIPELINE)) for _ in self.sockets]
            with node.stopped():
                for connection, batch in zip(self.sockets, batches):
                    connection.sendall(batch)
            for connection in self.sockets:
                expect(connection, replies)

    def close(self) -> None:
        """Closes all connections."""
        for connection in self.sockets:
            connection.close()


def expect(connection: socket.socket, replies: bytes) -> None:
    """Reads the expected replies. Ends the program if anything else arrives."""
    got = b""
    while len(got) < len(replies):
        part = connection.recv(len(replies) - len(got))
        got += part
        if not part or not replies.startswith(got):
            sys.exit(f"budget.py: an unexpected reply: ...{got[-200:]!r}")


# ---- nodes ----


class Node:
    """The process of a node, which runs under valgrind if it has a profile."""

    def __init__(self, arguments: list[str], port: int, log: Path, profile: Path | None, preload: Path | None) -> None:
        self.port, self.log, self.profile = port, log, profile
        self.dumps = 0
        # Where the processor copies fast with `rep movsb`, the C library does so, and callgrind counts each step of it as one
        # instruction. This threshold turns that off, so that the figures depend less on the processor.
        environment = {"PATH": os.environ["PATH"], "GLIBC_TUNABLES": "glibc.cpu.x86_rep_movsb_threshold=1073741824"}
        if profile and preload:
            environment["LD_PRELOAD"] = str(preload)
        command = self.valgrind() + arguments
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT, env=environment
            )

    def valgrind(self) -> list[str]:
        """The part of the command line before the node's own, if it runs under valgrind."""
        if self.profile is None:
            return []
        return [
            "valgrind", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={self.profile}",
            f"--vgdb-prefix={self.profile.parent / 'vgdb'}",
        ]  # fmt: skip

    def wait_until_ready(self) -> bool:
        """Waits until the node replies. Returns false if it has exited, for example because another process took its port."""
        deadline = time.monotonic() + SECONDS_MAX
        while time.monotonic() < deadline:
            if self.process.poll() is not None:
                return False
            if self.ask(b"*1\r\n$4\r\nPING\r\n") == b"+PONG\r\n":
                return True
            time.sleep(0.05)
        sys.exit(f"budget.py: a node does not answer:\n{self.log.read_text()}")

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Keeps the process from running."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def ask(self, request: bytes) -> bytes:
        """Sends a request. Returns the first bytes of the reply, or none if there is no reply."""
        try:
            with socket.create_connection((HOST, self.port), timeout=SECONDS_MAX) as connection:
                connection.sendall(request)
                return connection.recv(65536)
        except OSError:
            return b""

    def counted_replicas(self, wanted: int) -> int:
        """How many other replicas the node counts as available: the reply to WAIT on a connection that has written nothing."""
        reply = self.ask(b"*3\r\n$4\r\nWAIT\r\n$1\r\n%d\r\n$4\r\n1000\r\n" % wanted)
        return int(reply[1:]) if reply.startswith(b":") else -1

    def first_slots(self) -> set[int]:
        """The slots whose first replica is this node."""
        return {slot for first, last, port in masters(self.port) if port == self.port for slot in range(first, last + 1)}

    def send_to_valgrind(self, *words: str) -> None:
        """Sends a command to valgrind. Where vgdb may not trace the process, valgrind sees the command only when the node does
        something, so the node gets a PING each second."""
        command = ["vgdb", f"--vgdb-prefix={self.profile.parent / 'vgdb'}", f"--pid={self.process.pid}", *words]
        vgdb = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        deadline = time.monotonic() + SECONDS_MAX
        while time.monotonic() < deadline:
            try:
                _, said = vgdb.communicate(timeout=1)
            except subprocess.TimeoutExpired:
                self.ask(b"*1\r\n$4\r\nPING\r\n")
                continue
            if vgdb.returncode == 0:
                return
            sys.exit(f"budget.py: {command} failed: {said.decode()}")
        vgdb.kill()
        sys.exit(f"budget.py: valgrind does not answer {words}")

    def dump(self) -> Path:
        """Has valgrind write the counts since the last dump to a file. Returns its path."""
        self.send_to_valgrind("dump")
        self.dumps += 1
        return self.profile.with_name(f"{self.profile.name}.{self.dumps}")

    def end(self) -> None:
        """Kills the process."""
        self.process.kill()
        self.process.wait()


def free_ports(count: int) -> list[int]:
    """Ports that no process uses now."""
    sockets = [socket.socket() for _ in range(count)]
    try:
        for one in sockets:
            one.bind((HOST, 0))
        return [one.getsockname()[1] for one in sockets]
    finally:
        for one in sockets:
            one.close()


def config(ports: list[int]) -> str:
    """A configuration with up to three copies of each key, and with a timeout that is long enough for valgrind."""
    copies = min(len(ports), 3)
    head = f"""[cluster]
replication_factor = {copies}
write_quorum = {copies // 2 + 1}
request_timeout_ms = {REQUEST_TIMEOUT_MS if copies == len(ports) else SHORT_REQUEST_TIMEOUT_MS}
[server]
worker_threads = 1
in_memory = true
anti_entropy_interval_ms = {ANTI_ENTROPY_MS}
"""
    nodes = [f'[[nodes]]\nid = "node-{i + 1}"\naddr = "{HOST}:{port}"\n' for i, port in enumerate(ports)]
    return head + "".join(nodes)


class Cluster:
    """A cluster whose first node runs under valgrind, and with the library `preload` if there is one."""

    def __init__(self, binary: Path, count: int, directory: Path, preload: Path | None) -> None:
        self.nodes: list[Node] = []
        self.preload = preload
        self.binary, self.count, self.directory = binary, count, directory

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.end()

    def start(self) -> None:
        """Starts all nodes and waits until the first one can write to all replicas."""
        for _ in range(START_TRIES):
            ports = free_ports(self.count)
            file = self.directory / f"{self.count}.toml"
            file.write_text(config(ports))
            for number, port in enumerate(ports, start=1):
                arguments = [str(self.binary), "--config", str(file), "--node", f"node-{number}", "--log", "warn"]
                profile = self.directory / f"callgrind.{self.count}" if number == 1 else None
                self.nodes.append(Node(arguments, port, self.directory / f"{self.count}-{number}.log", profile, self.preload))
            if all(node.wait_until_ready() for node in self.nodes):
                return self.wait_until_linked()
            while self.nodes:
                self.nodes.pop().end()
        sys.exit("budget.py: the nodes do not start: is another process taking their ports?")

    def wait_until_linked(self) -> None:
        """Waits until the first node counts all others as available."""
        deadline = time.monotonic() + SECONDS_MAX
        while not self.is_linked():
            if time.monotonic() > deadline:
                sys.exit(f"budget.py: the nodes do not find each other:\n{self.logs()}")

    def is_linked(self) -> bool:
        """Whether the first node counts all other replicas of a key as available."""
        others = min(self.count, 3) - 1
        return self.nodes[0].counted_replicas(others) == others

    def logs(self) -> str:
        """The logs of all nodes."""
        return "".join(node.log.read_text() for node in self.nodes)

    def profiles(self, commands: list[str], kind: str) -> list[list[Path]]:
        """Runs the load of each command. Returns its profiles, one for each time that it was counted."""
        counted, order = self.nodes[0], random.Random(5)
        if counted.ask(b"CONFIG SET slowlog-log-slower-than -1\r\n") != b"+OK\r\n":
            sys.exit("budget.py: the slow log cannot be switched off")
        clients = Clients(counted.port)
        if kind != "lone":
            clients.fill()
        if kind == "limited" and counted.ask(b"ACL SETUSER default resetkeys ~key:* -@all +@read +ping +wait\r\n") != b"+OK\r\n":
            sys.exit("budget.py: the user cannot be limited")
        counted.send_to_valgrind("instrumentation", "on")
        found = []
        for command in commands:
            if kind == "lone":
                found.append(self.lone_profiles(clients.sockets[0], command))
                continue
            if command in UPDATES:
                found.append(self.update_profiles(clients, UPDATES[command]))
                continue
            clients.run(command, WARM_ROUNDS, order)
            counted.send_to_valgrind("zero")
            windows = []
            for _ in range(WINDOWS):
                clients.run(command, ROUNDS, order)
                windows.append(counted.dump())
            found.append(windows)
        clients.close()
        if not self.is_linked():
            sys.exit(f"budget.py: a node was lost meanwhile:\n{self.logs()}")
        return found

    def update_profiles(self, clients: Clients, update: Update) -> list[Path]:
        """Runs the load of one kind of update. Returns its profiles."""
        counted = self.nodes[0]
        if SCRIPT_SHA not in counted.ask(encode(b"SCRIPT", b"LOAD", SCRIPT)):
            sys.exit("budget.py: the script cannot be loaded")
        if "paused_clock.so" not in Path(f"/proc/{counted.process.pid}/maps").read_text():
            sys.exit(f"budget.py: {self.preload} was not loaded: set TMPDIR to a directory that allows programs")
        tags, passes = tags_in(counted.first_slots()), itertools.count()
        # The first pass creates the keys, and the second one warms up the code that changes them.
        for _ in range(2):
            clients.update(counted, update, tags, passes)
        counted.send_to_valgrind("zero")
        windows = []
        for _ in range(WINDOWS):
            clients.update(counted, update, tags, passes)
            windows.append(counted.dump())
        return windows

    def lone_profiles(self, connection: socket.socket, name: str) -> list[Path]:
        """Runs the load of one client that waits for each reply. Returns its profiles."""
        counted = self.nodes[0]
        ranges = (text.split("-") for text in slots_by(counted.port, "none" if name == "forwarded" else "first"))
        key = tags_in({slot for first, last in ranges for slot in range(int(first), int(last) + 1)})[0] + name.encode()
        if name == "setbit":
            bits = itertools.chain([BITMAP_BITS], random.Random(5).sample(range(BITMAP_BITS), (WINDOWS + 1) * LONE_OPERATIONS))
            exchanges = ((encode(b"SETBIT", key, b"%d" % bit, b"1"), b":0\r\n") for bit in bits)
        else:
            exchanges = ((encode(b"INCR", key), b":%d\r\n" % count) for count in itertools.count(1))
        windows = []
        for _ in range(WINDOWS + 1):
            for request, reply in itertools.islice(exchanges, LONE_OPERATIONS):
                connection.sendall(request)
                expect(connection, reply)
            windows.append(counted.dump())
        # The first window warms the node up.
        return windows[1:]


# ---- reading profiles ----


class Profile:
    """A profile of callgrind: instructions by function. Inlined functions belong to the function that contains them."""

    COST = re.compile(r"[+\-*\d]\S* (\d+)")
    NAME = re.compile(r"\((\d+)\)(?: (.*))?")

    def __init__(self, path: Path, operations: int) -> None:
        self.operations = operations
        self.alone: Counter[str] = Counter()
        self.with_callees: Counter[str] = Counter()
        self.names: dict[str, str] = {}
        function = callee = ""
        is_call = False
        for line in path.read_text().splitlines():
            if line.startswith("fn="):
                function = self.name(line[3:])
            elif line.startswith("cfn="):
                callee = self.name(line[4:])
            elif line.startswith("calls="):
                is_call = True
            elif cost := self.COST.match(line):
                self.count(function, callee if is_call else None, int(cost[1]))
                is_call = False

    def name(self, text: str) -> str:
        """The name of a function. The file has it only once, and then refers to it by number."""
        number, name = self.NAME.match(text).groups()
        return self.names.setdefault(number, name or "?")

    def count(self, function: str, callee: str | None, instructions: int) -> None:
        """Adds the instructions of a line of `function`, or of its call of `callee`."""
        if callee is None:
            self.alone[function] += instructions
        if callee != function:
            self.with_callees[function] += instructions

    def total(self) -> int:
        """All instructions except those of periodic work."""
        background = sum(self.with_callees[name] for name in self.with_callees if name.startswith(BACKGROUND))
        return sum(self.alone.values()) - background

    def of(self, function: str) -> int:
        """The instructions of a function and of all functions that it calls."""
        if function not in self.with_callees:
            sys.exit(f"budget.py: {function} is no function of its own any more (inlined or renamed): nothing to count")
        return self.with_callees[function]

    def print(self, rows: int) -> None:
        """Prints the functions with the most instructions per operation."""
        for title, counts in (("with all that they call", self.with_callees), ("alone", self.alone)):
            print(f"Instructions per operation, functions {title}:")
            for name, count in counts.most_common(rows):
                print(f"{count / self.operations:9.1f}  {name}")
            print()


def per_operation(measure: str, profiles: dict[str, list[Profile]]) -> float:
    """Instructions per operation of one measure: the median of its profiles."""
    name, function = SOURCES[measure]
    figures = [(one.of(function) if function else one.total()) / one.operations for one in profiles[name]]
    return statistics.median(figures)


def warn_of_missing_functions(binary: Path) -> None:
    """Names the functions of `BACKGROUND` that the binary does not have. Their work would be counted."""
    content = binary.read_bytes()
    for function in BACKGROUND:
        if "".join(f"{len(part)}{part}" for part in function.split("::")).encode() not in content:
            print(f"budget.py: {function} was moved or inlined, so periodic work is counted: correct BACKGROUND", file=sys.stderr)


# ---- the budget ----


class Budget:
    """bench/budget.txt: a line per measure with its goal (`-` if it has none), its budget and the reason for it."""

    LINE = re.compile(r"^(?P<measure>[a-z-]+) +(?P<goal>\d+|-) +(?P<budget>\d+)  (?P<reason>\S.*)$")

    def __init__(self, path: Path) -> None:
        self.path = path
        self.lines = path.read_text().splitlines()
        rows = [self.LINE.match(line) for line in self.lines if line and not line.startswith("#")]
        if None in rows or {row["measure"] for row in rows} != set(MEASURES):
            sys.exit(f"budget.py: {path} must have a line `measure goal budget  reason` for each of {', '.join(MEASURES)}")
        self.rows = {row["measure"]: (row["goal"], int(row["budget"])) for row in rows}

    def check(self, figures: dict[str, float]) -> bool:
        """Prints all measures. Returns whether all are within their budgets."""
        print(f"{'measure':<18}{'measured':>9}{'budget':>8}{'goal':>7}")
        kept = True
        for measure, figure in figures.items():
            goal, budget = self.rows[measure]
            verdict = "no goal" if goal == "-" else "goal reached" if figure <= int(goal) else "goal missed"
            if figure > budget * (1 + TOLERANCE):
                verdict += f"; FAILED, {percent(figure, budget)} above the budget"
                kept = False
            elif figure < budget * (1 - TOLERANCE):
                verdict += f"; {percent(budget, figure)} room: lower the budget with --update"
            print(f"{measure:<18}{figure:>9.0f}{budget:>8}{goal:>7}  {verdict}")
        if not kept:
            print("What got dearer? scripts/budget.sh --profile MEASURE. If it is worth it, raise the budget, with the reason.")
        return kept

    def update(self, figures: dict[str, float]) -> None:
        """Writes the figures into the file as budgets. The reasons stay as they are."""
        for at, line in enumerate(self.lines):
            row = self.LINE.match(line)
            if row and row["measure"] in figures:
                goal, figure = row["goal"], round(figures[row["measure"]])
                self.lines[at] = f"{row['measure']:<18}{goal:>7}{figure:>8}  {row['reason']}"
        self.path.write_text("\n".join(self.lines) + "\n")


def percent(more: float, less: float) -> str:
    """By how many percent `more` is above `less`."""
    return f"{100 * (more / less - 1):.1f} %" if less else "all of it"


def collect_profiles(arguments: argparse.Namespace, names: set[str]) -> dict[str, list[Profile]]:
    """Starts the clusters that these profiles need, and takes the profiles."""
    profiles = {}
    shapes = ((1, "local"), (1, "limited"), (3, "coordinator"))
    paused_clock = build_preload("paused_clock", arguments.directory)
    loads = ((tuple(REQUESTS), None), (UPDATE_NAMES, paused_clock))
    for (count, kind), (commands, preload) in [*itertools.product(shapes, loads), ((4, "lone"), (LONE_NAMES, paused_clock))]:
        wanted = [command for command in commands if f"{kind}-{command}" in names]
        if not wanted:
            continue
        with Cluster(arguments.binary, count, arguments.directory, preload) as cluster:
            cluster.start()
            for command, paths in zip(wanted, cluster.profiles(wanted, kind)):
                name = f"{kind}-{command}"
                operations = UPDATE_KEYS if command in UPDATES else ROUNDS * BATCH_OPERATIONS
                profiles[name] = [Profile(path, LONE_OPERATIONS if kind == "lone" else operations) for path in paths]
                if arguments.keep:
                    shutil.copy(paths[0], arguments.keep / f"{name}.callgrind")
    return profiles


def parse_arguments() -> argparse.Namespace:
    """The command line, as budget.sh writes it."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--budget", type=Path, required=True)
    parser.add_argument("--directory", type=Path, required=True)
    parser.add_argument("--update", action="store_true")
    parser.add_argument("--profile", choices=MEASURES)
    parser.add_argument("--rows", type=int, default=40)
    parser.add_argument("--keep", type=Path)
    return parser.parse_args()


def main() -> int:
    """Measures and compares with the budgets. Returns 1 if a budget is exceeded."""
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    budget = Budget(arguments.budget)
    warn_of_missing_functions(arguments.binary)
    measures = [arguments.profile] if arguments.profile else MEASURES
    if arguments.keep:
        arguments.keep.mkdir(parents=True, exist_ok=True)
    profiles = collect_profiles(arguments, {SOURCES[measure][0] for measure in measures})
    if arguments.profile:
        profiles[SOURCES[arguments.profile][0]][0].print(arguments.rows)
    figures = {measure: per_operation(measure, profiles) for measure in measures}
    kept = budget.check(figures)
    if arguments.update:
        budget.update(figures)
    return 0 if kept or arguments.update or arguments.profile else 1


if __name__ == "__main__":
    sys.exit(main())
