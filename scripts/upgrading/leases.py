"""Clients that call a function which writes hash fields with an expiry, and the checks of their results."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from .applications import FAR_EXPIRY_MS, ApplicationClient, Members
from .client import Connection, as_list, as_numbers

# Stores a number in a field of the same name, which expires at the given time.
LIBRARY = """#!lua name=leases
redis.register_function('grant', function(keys, args)
    return redis.call('HSETEX', keys[1], 'PXAT', args[2], 'FIELDS', 1, args[1], args[1])
end)
"""
# A library that one client replaces again and again. Its function returns the step that has loaded it.
OWN_LIBRARY = "#!lua name={name}\nredis.register_function('{name}', function() return {step} end)"
STEPS_PER_LOAD = 10
# The lifetime of the fields that expire during the upgrade.
SHORT_LEASE_MS = 10


@dataclass
class LeaseClient(ApplicationClient):
    """Has one hash. A step adds a field that outlasts the upgrade and one that expires at once, and may replace a library."""

    leases: Members = field(default_factory=Members)
    # The steps that the client's own library may return: that of the last acknowledged load, and of all with an unknown outcome.
    loaded: Members = field(default_factory=Members)

    @property
    def name(self) -> str:
        """The name of the client's hash, and of its own library."""
        return f"leases_{self.number}"

    def load_library(self) -> None:
        """Loads the library that all clients use."""
        self.request("FUNCTION", "LOAD", "REPLACE", LIBRARY)

    def step(self) -> None:
        self.request("HSETEX", self.name, "PX", SHORT_LEASE_MS, "FIELDS", 1, -self.steps, -self.steps)
        self.leases.add(self.steps, self.is_acknowledged(("FCALL", "grant", 1, self.name, self.steps, FAR_EXPIRY_MS + self.steps)))
        if self.steps % STEPS_PER_LOAD == 1:
            is_loaded = self.is_acknowledged(("FUNCTION", "LOAD", "REPLACE", OWN_LIBRARY.format(name=self.name, step=self.steps)))
            if is_loaded:
                self.loaded.certain.clear()
            self.loaded.add(self.steps, is_loaded)

    def check(self, port: int) -> list[str]:
        """Describes what is wrong with the fields and the libraries that a node shows."""
        connection = Connection(port)
        errors = [*self.check_fields(connection), *self.check_libraries(connection)]
        connection.close()
        return [f"{text} at port {port}" for text in errors]

    def check_fields(self, connection: Connection) -> Iterator[str]:
        """The long leases must be there with their expiries, and the short ones must be gone."""
        numbers = as_numbers(connection.ask("HVALS", self.name))
        yield from self.leases.compare(self.name, numbers)
        expiries = as_numbers(connection.ask("HPEXPIRETIME", self.name, "FIELDS", len(numbers), *numbers))
        if wrong := [number for number, expiry in zip(numbers, expiries, strict=True) if expiry != FAR_EXPIRY_MS + number]:
            yield f"the fields {wrong} of {self.name} have a wrong expiry"

    def check_libraries(self, connection: Connection) -> Iterator[str]:
        """The shared library must be there, and the client's own in its last version."""
        if not as_list(connection.ask("FUNCTION", "LIST", "LIBRARYNAME", "leases")):
            yield "the library leases is missing"
        step = connection.ask("FCALL", self.name, 0)
        if step not in self.loaded.certain | self.loaded.possible:
            yield f"the library {self.name} is that of step {step}, not of {self.loaded}"
