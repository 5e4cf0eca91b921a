"""The clients of costly.sh: one that sends costly requests, and a bystander at each node."""

import argparse
import hashlib
import random
import re
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

LINES = (Path(__file__).parent.parent / "tests/memory/examples.txt").read_text().splitlines()
# Sockets in memory hold whatever is written, so only real nodes are sent these.
LONG_REQUESTS = ["SET NEW HUGEHUGE", "RPUSH NEW HUGE HUGE", "HSET NEW {% ~}", "MSET {NEW:% ~}", "PUBLISH news HUGE", "ECHO HUGEHUGE"]
FORMS = ["alone", "pipeline", "transaction", "script", "connections", "unread"]
REPETITIONS = 80
ELEMENTS = 2000
SCRIPT = "return(redis.call('SMEMBERS',KEYS[1]))"
LIBRARY = (
    "#!lua name=examples\nredis.register_function{function_name='members',"
    "callback=function(keys)return(redis.call('SMEMBERS',keys[1]))end,flags={'no-writes'}}"
)
REPEATING_SCRIPT = """local replies = {} for n = 1, table.remove(ARGV) do local words = {}
    for i, word in ipairs(ARGV) do words[i] = word == 'new0' and 'new' .. n - 1 or word end
    replies[n] = redis.pcall(unpack(words)) end return replies"""


def compressed_payload() -> bytes:
    """One byte, and the longest references of LZF to it."""
    references = 11_000
    lengths = b"".join(b"\x80" + length.to_bytes(4, "big") for length in (2 + 3 * references, 1 + 264 * references))
    payload = b"\0\xc3" + lengths + b"\0a" + b"\xe0\xff\0" * references + b"\x09\0"
    checksum = 0
    for byte in payload:
        checksum ^= byte
        for _ in range(8):
            checksum = checksum >> 1 ^ (checksum & 1) * 0x95AC9329AC4BC9B5
    return payload + checksum.to_bytes(8, "little")


WHOLE_WORDS = {
    b"COMPRESSED": compressed_payload(),
    b"DOCUMENT": b"[" + b",".join([b'{"text":"' + b"a" * 4000 + b'","list":[1,true]}'] * 500) + b"]",
    b"SCRIPT": SCRIPT.encode(),
    b"DIGEST": hashlib.sha1(SCRIPT.encode()).hexdigest().encode(),
}


def words_of(example: str, repetition: int = 0) -> list[bytes]:
    line = re.sub(r"{(.*)}", lambda part: " ".join(part[1].replace("%", str(n + 1)) for n in range(ELEMENTS)), example)
    text = line.replace("NEW", f"new{repetition}").encode()
    for mark, size in (b"~", 1000), (b"LONG", 100_000), (b"HUGE", 2_000_000):
        text = text.replace(mark, b"a" * size)
    name, *words = text.split(b" ")
    return [name, *(WHOLE_WORDS.get(word, word) for word in words)]


def encode(words: list[bytes]) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def encode_all(lines: list[str]) -> bytes:
    return b"".join(encode(words_of(line)) for line in lines)


def requests_of(example: str, form: str) -> list[bytes]:
    """What each connection sends."""
    if form == "script":
        return [encode([b"EVAL", REPEATING_SCRIPT.encode(), b"0", *words_of(example), b"%d" % REPETITIONS])]
    each = [encode(words_of(example, number)) for number in range(1 if form == "alone" else REPETITIONS)]
    if form == "transaction":
        return [b"".join([b"MULTI\r\n", *each, b"EXEC\r\n"])]
    return [b"".join(each)] if form == "pipeline" else each


def send(port: int, request: bytes, reads: bool = True) -> Counter[str]:
    """Sends all before it reads, as many libraries do. Returns the codes of the errors."""
    errors: Counter[str] = Counter()
    with socket.create_connection(("127.0.0.1", port), timeout=120) as connection:
        try:
            for piece in b"CLIENT SETNAME costly\r\n", request, b"QUIT\r\n":
                connection.sendall(piece)
            if not reads:
                time.sleep(1)
            while reads and (piece := connection.recv(1 << 20)):
                errors.update(code.decode() for code in re.findall(rb"\n-([A-Z]+) ", b"\n" + piece))
        except ConnectionError:
            errors["closed"] += 1
    return errors


def figure(port: int, field: str) -> int:
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        connection.sendall(b"INFO memory\r\nQUIT\r\n")
        return int(re.findall(rf"\n{field}:(\d+)", connection.makefile().read())[0])


class Bystander(threading.Thread):
    """Counts, and reads its counter."""

    def __init__(self, port: int) -> None:
        super().__init__(daemon=True)
        self.port = port
        self.replies: Counter[str] = Counter()
        self.longest_wait = 0.0

    def run(self) -> None:
        stream = socket.create_connection(("127.0.0.1", self.port), timeout=60).makefile("rwb")
        while True:
            for command in b"INCR", b"GET":
                began = time.monotonic()
                stream.write(b"%b bystander:%d\r\n" % (command, self.port))
                stream.flush()
                reply = stream.readline().decode().strip() or "-closed"
                if re.match(r"\$\d", reply):
                    stream.readline()
                self.replies["OOM" if reply.startswith("-OOM") else reply if reply.startswith("-") else "done"] += 1
                self.longest_wait = max(self.longest_wait, time.monotonic() - began)
            time.sleep(0.01)


def restore(port: int, example: str | None) -> None:
    """Deletes what an example has added, and fills the keys again that it names. Without one, it fills all."""
    fillings = {line.split()[2]: line[5:].split(", ") for line in LINES if line.startswith("fill ")}
    fillings = {key: lines for key, lines in fillings.items() if example is None or key in example.split()}
    deletion = "DEL {NEW:%}" if "NEW:%" in (example or "") else "DEL NEW"
    deletions = b"".join(encode(words_of(deletion, number)) for number in range(REPETITIONS))
    deadline = time.monotonic() + 30
    while True:
        # The requests of a client that has left may still wait for memory, and add their keys after a deletion.
        if "OOM" in send(port, deletions + encode_all(["SELECT 1", "DEL v"])):
            sys.exit("a full node has refused a DEL")
        errors = send(port, b"".join(encode_all([f"DEL {key}", *lines]) for key, lines in fillings.items()))
        if not errors:
            return
        if time.monotonic() > deadline:
            sys.exit(f"the keys cannot be filled after {example}: {dict(errors)}")
        time.sleep(0.2)


def fill(ports: list[int]) -> None:
    """Makes the keys of the examples, and fills nine tenths of the limit."""
    documents = [f"HSET doc:{number} text {'~' * 20}" for number in range(100)]
    index = "FT.CREATE index PREFIX 1 doc: SCHEMA text TAG vector VECTOR FLAT 6 TYPE INT8 DIM 4 DISTANCE_METRIC L2"
    setup = encode_all([*documents, index, "SCRIPT LOAD SCRIPT"])
    errors = send(ports[0], setup + encode([b"FUNCTION", b"LOAD", LIBRARY.encode()]))
    restore(ports[0], None)
    count = 0
    while not errors and all(figure(port, "used_memory_dataset") < 0.9 * figure(port, "maxmemory_dataset") for port in ports):
        errors = send(ports[0], encode_all([f"SET filler:{count + number} ~" for number in range(1000)]))
        count += 1000
    if errors:
        sys.exit(f"the cluster cannot be filled: {dict(errors)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name, kind in ("binary", str), ("port", int), ("nodes", int), ("seconds", int), ("cap", int), ("examples", str):
        parser.add_argument(f"--{name}", type=kind, required=True)
    options = parser.parse_args()
    ports = list(range(options.port, options.port + options.nodes))
    examples = [example for line in LINES if line[:1].isupper() for example in line.split(", ")] + LONG_REQUESTS
    trials = [(example, form) for example in examples if options.examples in example for form in FORMS]
    if not trials:
        sys.exit(f"no example has the word {options.examples}")
    random.Random(1).shuffle(trials)
    fill(ports)
    bystanders = [Bystander(port) for port in ports]
    for bystander in bystanders:
        bystander.start()
    errors: Counter[str] = Counter()
    count = peak = 0
    deadline = time.monotonic() + options.seconds
    while time.monotonic() < deadline and peak <= options.cap:
        example, form = trials[count % len(trials)]
        count += 1
        with ThreadPoolExecutor(REPETITIONS) as pool:
            requests = enumerate(requests_of(example, form), count)
            for sent in [pool.submit(send, ports[number % len(ports)], request, form != "unread") for number, request in requests]:
                errors += sent.result()
        restore(ports[0], example)
        if (highest := max(figure(port, "used_memory_rss_peak") for port in ports) >> 20) > peak:
            peak = highest
            print(f"{peak} MiB after {example} ({form})", flush=True)
    send(ports[0], b"SETBIT new0 4000000000 1\r\n")
    command = [options.binary, "top", "--addr", f"127.0.0.1:{ports[0]}"]
    top = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
    replies = sum((bystander.replies for bystander in bystanders), Counter[str]())
    print(f"{count} trials of {len(trials)}, with the errors {dict(errors)}; the highest resident memory was {peak} MiB")
    print(f"the bystanders got {dict(replies)}, and waited {max(bystander.longest_wait for bystander in bystanders):.2f} s at most")
    if peak > options.cap:
        sys.exit(f"a node has exceeded {options.cap} MiB")
    if set(replies) - {"done", "OOM"} or not all(bystander.is_alive() for bystander in bystanders):
        sys.exit("a bystander has failed")
    if not re.search(r"costly.*refused for lack of memory", top.stdout):
        sys.exit(f"top does not name the client that was refused:\n{top.stdout}{top.stderr}")


if __name__ == "__main__":
    main()
