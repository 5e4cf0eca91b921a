"""The measurements of scripts/cold_bench.sh, in the current directory. The arguments are the programs of Valkey and Kvrocks."""

import os
import random
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from measure.basics import HOST, machine, redis_version
from measure.storage import Connection, Node, single_server

KEYS = 200_000
HOT_KEYS = 2000
VALUE_BYTES = 1024
DATA_BYTES = KEYS * (16 + VALUE_BYTES)
LOG = "--appendonly yes --loglevel warning"
COLD = "--maxmemory 64mb --cold-bytes-max 1gb"
SMALL_CACHES = "--workers 2 --rocksdb.block_cache_size 16 --rocksdb.write_buffer_size 16"


def cpu_seconds(node: Node) -> float:
    """The processor time of the process, with the threads and the children that have ended."""
    children = Path(f"/proc/{node.process.pid}/stat").read_text().rsplit(")", 1)[1].split()[13:15]
    # This is how Linux numbers the clock of a process.
    return time.clock_gettime(~node.process.pid << 3 | 2) + sum(map(int, children)) / os.sysconf("SC_CLK_TCK")


def files(node: Node) -> dict[Path, int]:
    """Its files with their sizes, also those that it has removed and keeps open."""
    found = {}
    for path in [*node.directory.rglob("*"), *Path(f"/proc/{node.process.pid}/fd").iterdir()]:
        with suppress(FileNotFoundError):
            if path.is_file() and (not path.is_symlink() or path.stat().st_nlink == 0):
                found[path] = path.stat().st_size
    return found


def fill(node: Node) -> float:
    """Writes all keys in random order, and waits until the server is idle. Returns the microseconds for each."""
    connection, order, began = Connection(node), random.sample(range(KEYS), KEYS), cpu_seconds(node)
    template = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$%d\r\n%s\r\n"
    for at in range(0, KEYS, 100):
        connection.socket.sendall(b"".join(template % (key, VALUE_BYTES, random.randbytes(VALUE_BYTES)) for key in order[at : at + 100]))
        connection.expect_ok(100)
    for _ in range(30):
        before = cpu_seconds(node)
        time.sleep(1)
        if cpu_seconds(node) - before < 0.02:
            break
    return (cpu_seconds(node) - began) / KEYS * 1e6


def run(node: Node, count: int, options: str) -> float:
    """The microseconds for each request of redis-benchmark."""
    began = cpu_seconds(node)
    command = f"redis-benchmark -h {HOST} -p {node.port} -q -n {count} -d {VALUE_BYTES} {options}"
    subprocess.run(command.split(), check=True, capture_output=True, timeout=120)
    return (cpu_seconds(node) - began) / count * 1e6


def get_from_device(node: Node) -> float:
    """The same for GET, after its files were dropped from the page cache."""
    for path in files(node):
        with suppress(FileNotFoundError), path.open("rb") as file:
            os.fdatasync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return run(node, 3000, f"-t get -r {KEYS}")


def measure(program: str, flags: str) -> dict[str, float]:
    """One column of the first table."""
    with single_server(program, flags) as node:
        column = {"SET, with background work, µs": fill(node), "resident memory, MiB": node.resident_bytes() / 2**20}
        counters = dict(line.split(": ") for line in Path(f"/proc/{node.process.pid}/io").read_text().splitlines())
        column["bytes written for each byte"] = int(counters["write_bytes"]) / DATA_BYTES
        column["room on disk for each byte"] = sum(files(node).values()) / DATA_BYTES
        column["pipelined GET from the page cache, µs"] = statistics.median(run(node, 32_000, f"-t get -r {KEYS} -P 32") for _ in range(5))
        column["GET from the device, µs"] = statistics.median(get_from_device(node) for _ in range(5))
        node.process.terminate()
        node.process.wait(60)
        node.start()
        node.wait_until("loading", "0")
        return column | {"start, s": cpu_seconds(node)}


def hot_keys(ringkv: str) -> Iterator[list[str]]:
    """The rows of the second table."""
    with single_server(ringkv, f"{LOG} --maxmemory 1gb") as off, single_server(ringkv, f"{LOG} {COLD}") as on:
        fill(off)
        fill(on)
        for command in ("set", "get"):
            for pipeline, count in ((1, 20_000), (16, 100_000)):
                turns = [[run(node, count, f"-t {command} -r {HOT_KEYS} -P {pipeline}") for node in (off, on)] for _ in range(7)]
                ratios = sorted(without / with_cold for without, with_cold in turns)
                yield [command.upper(), str(pipeline), f"{statistics.median(ratios):.2f}", f"{ratios[0]:.2f} to {ratios[-1]:.2f}"]


def print_table(rows: list[list[str]]) -> None:
    """Prints rows as Markdown. The first has the headings."""
    for number, row in enumerate(rows):
        print(f"| {' | '.join(row)} |" + ("" if number else "\n" + "|---" * len(row) + "|"), flush=True)


def main() -> None:
    """Prints the page."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    ringkv, valkey, kvrocks = os.environ["RINGKV_BIN"], *sys.argv[1:3]
    version = subprocess.run([kvrocks, "--version"], check=True, capture_output=True, text=True).stdout.split()[2]
    print(f"# Cold values\n\nWritten by `scripts/cold_bench.sh` on {machine()}, beside Valkey {redis_version(valkey)} and Kvrocks {version}.")
    print(f"\nOne node gets {KEYS:,} random values of 1 KiB. ringkv has `{COLD}`, and Valkey has all in memory. Both keep a log.")
    print("Kvrocks has a cache and write buffers of 16 MiB each. Times are processor time, and lower is better.")
    print("The reads come from 50 clients, and are medians of five runs. The other rows are single runs.\n")
    ours, *peers = measure(ringkv, f"{LOG} {COLD}"), measure(valkey, LOG), measure(kvrocks, SMALL_CACHES)
    figures = {row: [own, *(peer[row] for peer in peers), *(own / peer[row] for peer in peers)] for row, own in ours.items()}
    heads = ["", "ringkv", "Valkey", "Kvrocks", "ratio to Valkey", "ratio to Kvrocks"]
    print_table([heads, *([row, *(f"{number:.2f}" for number in numbers)] for row, numbers in figures.items())])
    print(f"\n## Keys that stay in memory\n\n50 clients use {HOT_KEYS:,} of these keys.")
    print("The speed is that for each second of processor time, as a ratio to a node with all values in memory, in seven turns.\n")
    print_table([["command", "per pipeline", "median", "range"], *hot_keys(ringkv)])


if __name__ == "__main__":
    main()
