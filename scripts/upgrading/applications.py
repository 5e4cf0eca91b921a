"""Clients that use collections, pipelines, transactions, scripts and blocking commands, and the checks of their results."""

from abc import abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from .client import Client, Command, Connection, ErrorReply, Reply, UpgradeStatus, as_list, as_numbers

# The numbers of elements that a collection keeps: few enough for the flat form, and so many that it is a tree.
COLLECTION_SIZES = (5, 600)
# Accounts between which amounts are moved. Each has its own slot.
ACCOUNTS = [f"account:{number}" for number in range(4)]
BALANCE = 1000
# Moves an amount between two accounts, counts the transfer, and returns the sum of both before and after.
TRANSFER_SCRIPT = """
local before = redis.call('GET', KEYS[1]) + redis.call('GET', KEYS[2])
local after = redis.call('DECRBY', KEYS[1], ARGV[1]) + redis.call('INCRBY', KEYS[2], ARGV[1])
redis.call('INCR', KEYS[3])
return {before, after}
"""
# How many counters a pipeline has, and how many strings.
PIPELINE_KEYS = 4
WAITING, TAKEN, STREAM, GROUP = "{jobs}:waiting", "{jobs}:taken", "jobs:stream", "workers"
# How long a consumer blocks before it looks whether the upgrade is over.
BLOCK_MS = 500
# The pause of a client between two steps. It leaves the consumers time to block.
PAUSE_SECONDS = 0.02
# Keys of database 1, which are written before the upgrade, and when they expire.
OTHER_DATABASE_KEYS = 100
FAR_EXPIRY_MS = 4_000_000_000_000


@dataclass
class Members:
    """The numbers that a collection must contain, and those that it may, since a write with an unknown outcome concerned them."""

    certain: set[int] = field(default_factory=set)
    possible: set[int] = field(default_factory=set)

    def add(self, number: int, is_acknowledged: bool) -> None:
        """Notes that a number was added."""
        (self.certain if is_acknowledged else self.possible).add(number)

    def remove(self, number: int, is_acknowledged: bool) -> None:
        """Notes that a number was removed."""
        self.certain.discard(number)
        if not is_acknowledged:
            self.possible.add(number)

    def compare(self, name: str, found: Sequence[int]) -> Iterator[str]:
        """Describes how the numbers that were read differ from the expected ones."""
        missing, unexpected = self.certain - set(found), set(found) - self.certain - self.possible
        repeated = [number for number, count in Counter(found).items() if count > 1]
        if missing or unexpected or repeated:
            yield f"{name} lacks {sorted(missing)}, should not have {sorted(unexpected)}, and has {repeated} more than once"


def entry_numbers(entries: Reply) -> list[int]:
    """The value of each entry of a stream, which has one field."""
    return [int(str(as_list(as_list(entry)[1])[1])) for entry in as_list(entries)]


@dataclass(frozen=True)
class CollectionType:
    """The commands that add a number to a key of one type, remove it, and read all."""

    add: Callable[[str, int], Command]
    remove: Callable[[str, int], Command]
    read: Callable[[str], Command]
    numbers: Callable[[Reply], list[int]] = as_numbers


TYPES = {
    "hash": CollectionType(lambda key, n: ("HSET", key, f"f{n}", n), lambda key, n: ("HDEL", key, f"f{n}"), lambda key: ("HVALS", key)),
    "list": CollectionType(lambda key, n: ("RPUSH", key, n), lambda key, n: ("LREM", key, 1, n), lambda key: ("LRANGE", key, 0, -1)),
    "set": CollectionType(lambda key, n: ("SADD", key, n), lambda key, n: ("SREM", key, n), lambda key: ("SMEMBERS", key)),
    "zset": CollectionType(lambda key, n: ("ZADD", key, n, n), lambda key, n: ("ZREM", key, n), lambda key: ("ZRANGE", key, 0, -1)),
    "stream": CollectionType(
        lambda key, n: ("XADD", key, n, "n", n), lambda key, n: ("XDEL", key, n), lambda key: ("XRANGE", key, "-", "+"), entry_numbers
    ),
}


@dataclass
class ApplicationClient(Client):
    """A client that repeats one step, which ends early if a request fails."""

    steps: int = 0

    def run(self) -> None:
        while not self.status.is_over.wait(PAUSE_SECONDS):
            self.steps += 1
            # `request_all` has judged the failure.
            with suppress(ErrorReply, OSError):
                self.step()

    @abstractmethod
    def step(self) -> None:
        """Sends the next few requests."""

    def is_acknowledged(self, command: Command) -> bool:
        """Sends a write. False means that it may or may not take effect."""
        try:
            self.request(*command)
        except (ErrorReply, OSError):
            return False
        return True


@dataclass
class CollectionClient(ApplicationClient):
    """Has a small and a large collection of each type. A step adds an element to one, removes its oldest, and reads it."""

    collections: dict[str, tuple[CollectionType, Members]] = field(default_factory=dict)

    def fill(self) -> None:
        """Creates the collections."""
        for name, kind in TYPES.items():
            for size in COLLECTION_SIZES:
                key, numbers = f"{name}:{size}:{self.number}", range(1, size + 1)
                self.request_all([("MULTI",), *(kind.add(key, number) for number in numbers), ("EXEC",)])
                self.collections[key] = (kind, Members(set(numbers)))

    def step(self) -> None:
        key = list(self.collections)[self.steps % len(self.collections)]
        (kind, members), number = self.collections[key], max(COLLECTION_SIZES) + self.steps
        members.add(number, self.is_acknowledged(kind.add(key, number)))
        if number in members.certain:
            oldest = min(members.certain)
            members.remove(oldest, self.is_acknowledged(kind.remove(key, oldest)))
        for text in members.compare(key, kind.numbers(self.read_back(*kind.read(key)))):
            self.record_error(text)

    def check(self, connection: Connection) -> Iterator[str]:
        """Describes each collection with wrong elements."""
        for key, (kind, members) in self.collections.items():
            yield from members.compare(key, kind.numbers(connection.ask(*kind.read(key))))


@dataclass
class PipelineClient(ApplicationClient):
    """Raises counters, writes the number of its step into strings, and reads these back, all in one pipeline."""

    acknowledged: int = 0
    last_acknowledged_step: int = 0

    def keys(self) -> list[tuple[str, str]]:
        """Its counters, each with a string."""
        return [(f"piped:count:{self.number}:{place}", f"piped:step:{self.number}:{place}") for place in range(PIPELINE_KEYS)]

    def step(self) -> None:
        commands: list[Command] = []
        for counter, string in self.keys():
            commands += [("INCR", counter), ("SET", string, self.steps), ("GET", string)]
        replies = self.request_pipelines([commands])
        self.acknowledged += 1
        self.last_acknowledged_step = self.steps
        if any(read != str(self.steps) for read in replies[2::3]):
            self.record_error(f"the pipeline of step {self.steps} has got {replies}")

    def check(self, connection: Connection) -> Iterator[str]:
        """Describes each counter that is too low or too high, and each string that lacks an acknowledged write."""
        for counter, string in self.keys():
            count, step = as_numbers(connection.ask("MGET", counter, string))
            if not 0 < self.acknowledged <= count <= self.steps or step < self.last_acknowledged_step:
                yield f"{counter} is {count} and {string} is {step} after {self.acknowledged} acknowledged pipelines of {self.steps}"


@dataclass
class TransferClient(ApplicationClient):
    """Moves amounts between the accounts that all share, by MULTI and by a script in turn. Their sum must never change."""

    acknowledged: int = 0

    @property
    def counter(self) -> str:
        """The key that every transfer of this client increments."""
        return f"transfers:{self.number}"

    def step(self) -> None:
        source, target = (ACCOUNTS[(self.number + self.steps // 2 + offset) % len(ACCOUNTS)] for offset in (0, 1))
        amount = 1 + self.steps % 7
        if self.steps % 2:
            self.request_all([("MULTI",), ("DECRBY", source, amount), ("INCRBY", target, amount), ("INCR", self.counter), ("EXEC",)])
        else:
            before, after = as_numbers(self.request("EVAL", TRANSFER_SCRIPT, 3, source, target, self.counter, amount))
            if before != after:
                self.record_error(f"a script has changed the sum of {source} and {target} from {before} to {after}")
        self.acknowledged += 1
        balances = as_numbers(self.request_all([("MULTI",), *(("GET", account) for account in ACCOUNTS), ("EXEC",)]))
        if sum(balances) != BALANCE * len(ACCOUNTS):
            self.record_error(f"a transaction has read the balances {balances}")

    def check(self, connection: Connection) -> Iterator[str]:
        """Describes a number of transfers that is too low or too high."""
        count = int(str(connection.ask("GET", self.counter) or 0))
        if not 0 < self.acknowledged <= count <= self.steps:
            yield f"{self.counter} is {count} after {self.acknowledged} acknowledged transfers of {self.steps}"


@dataclass
class Producer(ApplicationClient):
    """Adds numbered jobs to a list and to a stream."""

    in_list: Members = field(default_factory=Members)
    in_stream: Members = field(default_factory=Members)

    def step(self) -> None:
        self.in_list.add(self.steps, self.is_acknowledged(("RPUSH", WAITING, self.steps)))
        self.in_stream.add(self.steps, self.is_acknowledged(("XADD", STREAM, "*", "job", self.steps)))


@dataclass
class ListConsumer(ApplicationClient):
    """Waits for jobs with BLMOVE, which keeps them even if the reply is lost."""

    jobs: list[int] = field(default_factory=list)

    def step(self) -> None:
        if job := self.request("BLMOVE", WAITING, TAKEN, "LEFT", "RIGHT", str(BLOCK_MS / 1000)):
            self.jobs.append(int(str(job)))


@dataclass
class StreamConsumer(ApplicationClient):
    """Waits for jobs with XREADGROUP. It acknowledges none, so the group must keep them all as pending."""

    jobs: list[int] = field(default_factory=list)

    def step(self) -> None:
        streams = self.request("XREADGROUP", "GROUP", GROUP, self.number, "COUNT", 1, "BLOCK", BLOCK_MS, "STREAMS", STREAM, ">")
        if streams:
            self.jobs += entry_numbers(as_list(as_list(streams)[0])[1])


class Applications:
    """One client of each kind per node, and one producer. Creating them writes the data that they begin with."""

    def __init__(self, status: UpgradeStatus) -> None:
        nodes = range(len(status.ports))
        self.collections = [CollectionClient(node, status) for node in nodes]
        self.pipelines = [PipelineClient(node, status) for node in nodes]
        self.transfers = [TransferClient(node, status) for node in nodes]
        self.producer = Producer(0, status)
        self.list_consumers = [ListConsumer(node, status) for node in nodes]
        self.stream_consumers = [StreamConsumer(node, status) for node in nodes]
        for client in self.collections:
            client.fill()
        connection = Connection(status.ports[0])
        for account in ACCOUNTS:
            connection.ask("INCRBY", account, BALANCE)
        connection.ask("XGROUP", "CREATE", STREAM, GROUP, "$", "MKSTREAM")
        connection.ask("SELECT", 1)
        for number in range(OTHER_DATABASE_KEYS):
            connection.ask("SET", f"other:{number}", number, "PXAT", FAR_EXPIRY_MS + number)
        connection.close()

    def clients(self) -> list[Client]:
        """All clients."""
        return [*self.collections, *self.pipelines, *self.transfers, self.producer, *self.list_consumers, *self.stream_consumers]

    def summary(self) -> str:
        """How much the clients have done."""
        steps, transfers = sum(client.steps for client in self.collections), sum(client.acknowledged for client in self.transfers)
        moved, read = sum(len(client.jobs) for client in self.list_consumers), sum(len(client.jobs) for client in self.stream_consumers)
        return f"{steps} changes of collections, {transfers} transfers, {moved} jobs by BLMOVE and {read} by XREADGROUP"

    def check(self, port: int) -> list[str]:
        """Describes what is wrong with the data that a node shows after all clients have ended."""
        connection = Connection(port)
        errors = [text for client in self.collections for text in client.check(connection)]
        errors += [text for client in self.pipelines for text in client.check(connection)]
        errors += [text for client in self.transfers for text in client.check(connection)]
        balances = as_numbers(connection.ask("MGET", *ACCOUNTS))
        if sum(balances) != BALANCE * len(ACCOUNTS):
            errors.append(f"the balances are {balances}")
        errors += [*self.check_list(connection), *self.check_stream(connection), *check_other_database(connection)]
        connection.close()
        return [f"{text} at port {port}" for text in errors]

    def check_list(self, connection: Connection) -> Iterator[str]:
        """Each job must be in one of the two lists, in order, and have gone to one consumer at most."""
        taken, waiting = (as_numbers(connection.ask("LRANGE", key, 0, -1)) for key in (TAKEN, WAITING))
        yield from self.producer.in_list.compare("the queue", taken + waiting)
        acknowledged = [job for job in taken + waiting if job in self.producer.in_list.certain]
        if acknowledged != sorted(acknowledged):
            yield "the jobs of the queue are out of order"
        yield from check_consumers("BLMOVE", self.list_consumers, taken)

    def check_stream(self, connection: Connection) -> Iterator[str]:
        """Each job must be in the stream, and be pending if a consumer got it."""
        entries = as_list(connection.ask("XRANGE", STREAM, "-", "+"))
        yield from self.producer.in_stream.compare("the stream", entry_numbers(entries))
        pending = {str(as_list(row)[0]) for row in as_list(connection.ask("XPENDING", STREAM, GROUP, "-", "+", len(entries)))}
        delivered = entry_numbers([entry for entry in entries if str(as_list(entry)[0]) in pending])
        yield from check_consumers("XREADGROUP", self.stream_consumers, delivered)


def check_consumers(command: str, consumers: Sequence[ListConsumer | StreamConsumer], delivered: list[int]) -> Iterator[str]:
    """The consumers must have got each delivered job once, except for one per request that failed."""
    jobs = [job for consumer in consumers for job in consumer.jobs]
    yield from Members(possible=set(delivered)).compare(f"what {command} has returned", jobs)
    failures = sum(consumer.allowed_failures for consumer in consumers)
    if len(delivered) - len(jobs) > failures:
        yield f"{command} has taken {len(delivered)} jobs but returned {len(jobs)}, and only {failures} requests have failed"
    if not all(consumer.jobs for consumer in consumers):
        yield f"a consumer has got no job by {command}"


def check_other_database(connection: Connection) -> Iterator[str]:
    """Describes each key of database 1 with a wrong value or expiry."""
    connection.ask("SELECT", 1)
    for number in range(OTHER_DATABASE_KEYS):
        found = (connection.ask("GET", f"other:{number}"), connection.ask("PEXPIRETIME", f"other:{number}"))
        if found != (str(number), FAR_EXPIRY_MS + number):
            yield f"other:{number} of database 1 has the value and expiry {found}"
