"""The machine, the processes of a server, and single requests to it."""

import binascii
import itertools
import os
import re
import socket
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO

HOST = "127.0.0.1"
SLOTS = 16384
CLIENTS = 50
VALUE_BYTES = 64
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
# Longest wait for a program to exit after SIGTERM.
END_SECONDS_MAX = 30


def ticks(pid: int) -> int:
    """utime + stime of a process, including all threads that it has or had."""
    after_name = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return int(after_name[11]) + int(after_name[12])


def resident_bytes(pid: int) -> int:
    """Resident memory of a process."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def machine() -> str:
    """The processor's model, which not every architecture reports, and the number of cores."""
    match = re.search(r"^model name\s*:\s*(.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return f"{match[1] if match else 'unknown processor'}, {os.cpu_count()} cores"


def redis_version(program: str | Path = "redis-server") -> str:
    """The version of redis-server or of another program that prints its version in the same form."""
    said = subprocess.run([program, "--version"], capture_output=True, text=True, timeout=10).stdout
    match = re.search(r"v=(\S+)", said)
    return match[1] if match else said.strip()


@contextmanager
def child(command: Sequence[str | Path], **streams: BinaryIO | int) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program. If the block ends before the program, for example with an exception, sends SIGTERM and waits for its exit. After
    SIGKILL it could not stop the processes that it has started."""
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, **streams)
    try:
        yield process
    finally:
        if process.poll() is None:
            process.terminate()
            process.wait(timeout=END_SECONDS_MAX)


def build_preload(name: str, directory: Path) -> Path:
    """Compiles a C file of the drivers, and returns the library for LD_PRELOAD."""
    library, source = directory / f"{name}.so", Path(__file__).parents[1] / f"{name}.c"
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-ftls-model=initial-exec", "-o", library, source], check=True)
    return library


# ---- single requests ----

# A decoded reply.
Reply = int | str | None | list["Reply"]


class ErrorReply(Exception):
    """An error reply."""


def ask(port: int, *words: object, seconds: float = 5) -> Reply:
    """Sends a command and returns its reply. Raises `ErrorReply` for an error, and `OSError` if there is no reply in time."""
    parts = [str(word).encode() for word in words]
    request = b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)
    with socket.create_connection((HOST, port), timeout=seconds) as connection:
        connection.sendall(request)
        return read_reply(connection.makefile("rb"))


def read_reply(stream: BinaryIO) -> Reply:
    """Reads a RESP2 reply."""
    line = stream.readline().decode().rstrip("\r\n")
    kind, rest = line[:1], line[1:]
    if kind == "-":
        raise ErrorReply(rest)
    if kind == "+":
        return rest
    if kind == ":":
        return int(rest)
    if kind == "*":
        return [read_reply(stream) for _ in range(int(rest))]
    if kind != "$":
        raise OSError(f"no reply: {line!r}")
    return None if rest == "-1" else stream.read(int(rest) + 2)[:-2].decode()


def info(port: int, section: str = "default") -> dict[str, str]:
    """INFO as names and values; empty if the server does not reply."""
    try:
        text = str(ask(port, "INFO", section))
    except (OSError, ErrorReply):
        return {}
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def masters(port: int) -> list[tuple[int, int, int]]:
    """The first and the last slot of each range, and the port of its first replica."""
    with socket.create_connection((HOST, port), timeout=END_SECONDS_MAX) as connection, connection.makefile("rb") as replies:
        connection.sendall(b"CLIENT VIEW cluster\r\nCLUSTER SLOTS\r\n")
        # A Redis Cluster has no other view.
        with suppress(ErrorReply):
            read_reply(replies)
        ranges: Any = read_reply(replies)
    return [(int(first), int(last), int(node[1])) for first, last, node, *_ in ranges]


def replicas(port: int, keys: Iterable[str]) -> list[list[str]]:
    """For each key, the names of the nodes that keep it, according to `ringkv ring`."""
    command = [info(port, "server")["executable"], "ring", "--addr", f"{HOST}:{port}", *(f"--key={key}" for key in keys)]
    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    return [line.rpartition(" on ")[2].split(", ") for line in lines if line.startswith('key "')]


def slots_by(port: int, wanted: str) -> list[str]:
    """Ranges of slots: those of which the node at this port is the first replica ("first"), or of which it has no copy ("none")."""
    if wanted == "first":
        return [f"{first}-{last}" for first, last, master in masters(port) if master == port]
    key_of = {binascii.crc_hqx(b"%d" % number, 0) % SLOTS: str(number) for number in range(20 * SLOTS)}
    name = info(port, "ring")["node_id"]
    is_kept = [name in names for names in replicas(port, (key_of[slot] for slot in range(SLOTS)))]
    runs = (list(run) for has_copy, run in itertools.groupby(range(SLOTS), is_kept.__getitem__) if not has_copy)
    return [f"{run[0]}-{run[-1]}" for run in runs]
