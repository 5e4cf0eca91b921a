"""Clients that read and change more values than the nodes have memory for, and the checks of their results."""

from dataclasses import dataclass, field

from .applications import ApplicationClient
from .client import Connection, as_list
from .cluster import wait_until

# With the large values of strings.py, this is half as much again as the `maxmemory` in scripts/upgrade.sh. Each whole backup reads all of it.
KEYS_PER_CLIENT = 128
VALUE_BYTES = 8 << 10
# So many values have to be cold at each node. That is more than the large ones.
COLD_KEYS_MIN = 20
# A value begins with the number of the step that has changed it last.
STAMP_BYTES = 8
# Only one in so many steps changes its value, since the backup stores each changed value whole.
STEPS_PER_CHANGE = 7


def stamp(step: int) -> str:
    """The beginning of a value that this step has changed."""
    return f"{step:0{STAMP_BYTES}}"


def filler(key: str) -> str:
    """The rest of the value of a key, which never changes."""
    return (f"{key} " * (VALUE_BYTES // len(key)))[: VALUE_BYTES - STAMP_BYTES]


@dataclass
class ColdClient(ApplicationClient):
    """A step reads the client's value that has been unused for the longest time, and may change it first."""

    # The stamps that each key may have. It is only one if the last change was acknowledged.
    stamps: dict[str, set[str]] = field(default_factory=dict)

    def fill(self) -> None:
        """Writes all values."""
        for key in (f"cold:{self.number}:{number}" for number in range(KEYS_PER_CLIENT)):
            self.request("SET", key, stamp(0) + filler(key))
            self.stamps[key] = {stamp(0)}

    def step(self) -> None:
        key = f"cold:{self.number}:{self.steps % KEYS_PER_CLIENT}"
        if self.steps % STEPS_PER_CHANGE == 0:
            self.stamps[key].add(stamp(self.steps))
            self.request("SETRANGE", key, 0, stamp(self.steps))
            self.stamps[key] = {stamp(self.steps)}
        # With R = 1, a node that has not acknowledged the last change may lack it. A transaction is never stale.
        (value,) = as_list(self.request_all([("MULTI",), ("GET", key), ("EXEC",)]))
        if not self.is_right(key, str(value)):
            self.record_error(f"{key} should begin with one of {self.stamps[key]}, but is {value}")

    def is_right(self, key: str, value: str) -> bool:
        """Whether the key may have this value now."""
        return value[:STAMP_BYTES] in self.stamps[key] and value[STAMP_BYTES:] == filler(key)

    def check(self, port: int) -> list[str]:
        """Describes the keys for which a node returns a wrong value."""
        connection = Connection(port)
        wrong = [key for key in self.stamps if not self.is_right(key, str(connection.ask("GET", key)))]
        connection.close()
        return [f"{len(wrong)} values are wrong at port {port}: {wrong}"] if wrong else []

    def check_earlier_moment(self, port: int) -> list[str]:
        """The same for a restored moment, whose stamps are not known."""
        connection = Connection(port)
        wrong = [key for key in self.stamps if str(connection.ask("GET", key))[STAMP_BYTES:] != filler(key)]
        connection.close()
        return [f"{len(wrong)} values are wrong at port {port}: {wrong}"] if wrong else []


def cold_figure(port: int, name: str) -> int:
    """A number in INFO memory."""
    connection = Connection(port)
    lines = str(connection.ask("INFO", "memory")).splitlines()
    connection.close()
    return next(int(line.removeprefix(f"{name}:")) for line in lines if line.startswith(f"{name}:"))


def require_cold_values(port: int) -> None:
    """Ends the program unless the node has values on its disk, and has read some from there since its start."""
    wait_until(
        f"the node at port {port} has cold values and reads them",
        lambda: cold_figure(port, "cold_keys") >= COLD_KEYS_MIN and cold_figure(port, "cold_reads") > 0,
    )
