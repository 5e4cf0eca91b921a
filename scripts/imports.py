"""The checks of scripts/imports.sh. Arguments: a temporary directory, and the servers with commas between them."""

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import redis  # type: ignore[import-not-found]
from measure.basics import HOST, ask, child, info, redis_version
from measure.servers import free_base_port, wait_for

RINGKV = os.environ["RINGKV_BIN"]
DATABASES = (0, 9)
SECONDS_MAX = 120
# Between them they get every encoding that a server has for a type.
ELEMENTS: dict[str, list[int | bytes]] = {
    "integers": [sign << bits for bits in range(0, 63, 3) for sign in (1, -1)],
    "short": [b"", b"\x00\xff\r\n", b"007", b"word"],
    "long": [b"x" * length for length in (63, 64, 253, 254, 4096, 20_000)],
    "many": [b"element:%d" % number for number in range(600)],
}


@contextmanager
def server(*command: str | Path) -> Iterator[int]:
    """Runs a server, and yields its port."""
    port = free_base_port(1)
    with child([*command, "--bind", HOST, "--port", str(port)], stdout=subprocess.DEVNULL):
        wait_for(lambda: info(port, "persistence").get("loading") == "0", f"{command[0]} does not start")
        yield port


def connect(port: int, database: int) -> redis.Redis:
    """A client that every release understands."""
    return redis.Redis(HOST, port, database, protocol=2, socket_timeout=SECONDS_MAX)


def write(port: int, prefix: str) -> None:
    """Writes keys of all types, also by commands that a server passes to its replicas in another form."""
    for database in DATABASES:
        pipe = connect(port, database).pipeline(transaction=False)
        for size, elements in ELEMENTS.items():
            key = f"{prefix}:{size}:"
            for number, element in enumerate(elements):
                pipe.set(f"{key}{number % 50}", element).rpush(key + "list", element).sadd(key + "set", element)
                pipe.hset(key + "hash", element, number).zadd(key + "zset", {element: number / 7}).pfadd(key + "hll", element)
                pipe.xadd(key + "stream", {f"field{number % 2}": element})
            pipe.xgroup_create(key + "stream", "group", "0").xreadgroup("group", "ann", {key + "stream": ">"}, count=2)
            pipe.expire(key + "hash", 100_000).set(key + "timed", "v", ex=50_000).incrbyfloat(key + "float", 1.5).spop(key + "set")
            pipe.rpoplpush(key + "list", "moved").eval("return redis.call('incr', KEYS[1])", 1, "counter").delete(key + "1")
        pipe.execute()
    if has_functions(port):
        ask(port, "FUNCTION", "LOAD", f"#!lua name={prefix}\nredis.register_function('{prefix}', function() return 1 end)")


def has_functions(port: int) -> bool:
    """Whether a server has the command FUNCTION."""
    return int(info(port, "server")["redis_version"].split(".")[0]) >= 7


def libraries(port: int) -> list[bytes]:
    """The texts of a server's libraries of functions."""
    return sorted(library[-1] for library in connect(port, 0).function_list(withcode=True)) if has_functions(port) else []


def value(client: redis.Redis, key: bytes) -> object:
    """What a key holds, whatever its encoding."""
    match client.type(key):
        case b"list":
            return client.lrange(key, 0, -1)
        case b"set":
            return client.smembers(key)
        case b"hash":
            return client.hgetall(key)
        case b"zset":
            return client.zrange(key, 0, -1, withscores=True)
        case b"stream":
            return client.xrange(key), client.xpending(key, "group"), client.xinfo_groups(key)[0]["last-delivered-id"]
    return client.get(key)


def compare(source: int, copy: int, way: str) -> None:
    """Ends the program unless two servers hold the same."""
    for database in DATABASES:
        one, other = connect(source, database), connect(copy, database)
        for key in {*one.keys(), *other.keys()}:
            # Before Redis 7 only the time that is left can be asked for.
            if value(one, key) != value(other, key) or abs(one.ttl(key) - other.ttl(key)) > 5:
                sys.exit(f"  {way}: {key!r} differs in database {database}")
    if libraries(source) != libraries(copy):
        sys.exit(f"  {way}: the libraries of functions differ")
    print(f"  {way}: equal", flush=True)


def restore(source: int, copy: int, is_before_redis_7: bool) -> None:
    """Replaces the keys of a server by the payloads that DUMP of a node returns."""
    ask(copy, "FLUSHALL")
    for database in DATABASES:
        one, other = connect(source, database), connect(copy, database)
        for key in one.keys("*"):
            # Only Redis 7 has the counters of a group that is partly through its stream.
            if is_before_redis_7 and one.type(key) == b"stream":
                one.xreadgroup("group", "bob", {key: ">"})
            other.restore(key, max(0, one.pttl(key)), one.dump(key))


def check_foreign_type(source: int, node: int, command: list[str]) -> None:
    """Checks that an import names a vector set before it writes anything, if the source has that type."""
    client = connect(source, DATABASES[1])
    if "vectorset" not in [module["name"] for module in client.info("modules").get("modules", [])]:
        return
    client.execute_command("VADD", "vectors", "VALUES", 2, 1, 1, "a")
    refused = subprocess.run(command, check=False, capture_output=True, text=True, timeout=SECONDS_MAX)
    if refused.returncode != 1 or "vectorset: key 'vectors'" not in refused.stderr or connect(node, DATABASES[0]).dbsize() > 0:
        sys.exit(f"  a vector set is not named before the import begins: {refused.stderr}")
    client.delete("vectors")
    print("  a vector set: named", flush=True)


def check(program: str, directory: Path) -> None:
    """Tries all ways with one server."""
    print(f"{Path(program).name} {redis_version(program)}", flush=True)
    command, file = [program, "--dir", str(directory), "--save", "", "--repl-diskless-sync-delay", "0"], directory / "dump.rdb"
    with server(*command) as source, server(RINGKV, "--in-memory", "--log", "error") as node:
        target, origin = ["--addr", f"{HOST}:{node}"], ["--from", f"redis://{HOST}:{source}"]
        write(source, "before")
        check_foreign_type(source, node, [RINGKV, "import", *origin, *target])
        ask(source, "SAVE")
        for way, arguments in (("file", [file]), ("SCAN", [*origin, "--scan"])):
            subprocess.run([RINGKV, "import", *arguments, *target], check=True, stdout=subprocess.DEVNULL, timeout=SECONDS_MAX)
            compare(source, node, way)
            ask(node, "FLUSHALL")
            ask(node, "FUNCTION", "FLUSH")
        log = directory / "log"
        with log.open("wb") as output, child([RINGKV, "import", *origin, *target], stdout=output, stderr=output) as live:
            wait_for(lambda: "Following" in log.read_text() or live.poll() is not None, "the import does not follow its source")
            write(source, "meanwhile")
        if live.returncode != 0:
            sys.exit(log.read_text())
        compare(source, node, "replication")
        is_before_redis_7 = int(redis_version(program).split(".")[0]) < 7
        export = [RINGKV, "export", *target, "--rdb-version", "9" if is_before_redis_7 else "10"]
        file.write_bytes(subprocess.run(export, check=True, capture_output=True, timeout=SECONDS_MAX).stdout)
        with server(*command) as back:
            compare(source, back, "back")
            restore(node, back, is_before_redis_7)
            compare(node, back, "back by DUMP")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    for name in sys.argv[2].split(","):
        check(name, Path(tempfile.mkdtemp(dir=sys.argv[1])))
