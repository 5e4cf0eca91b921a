"""Clients that write JSON documents and search for them, and the checks of their results."""

import json
from dataclasses import dataclass, field

from .applications import ApplicationClient, Members
from .client import Command, Connection, Reply, as_list

INDEX = "orders"
SCHEMA = "ON JSON PREFIX 1 order: SCHEMA $.client AS client TAG $.number AS number NUMERIC $.text AS text TEXT"
# A client keeps so many of its orders, and deletes the older ones.
ORDERS_KEPT = 20
# More than a client's orders, together with those whose deletion has an unknown outcome.
ROWS_MAX = 1000


def order_numbers(found: Reply) -> list[int]:
    """The numbers of the orders in the reply to a search."""
    return [int(str(key).rsplit(":", 1)[1]) for key in as_list(found)[1:]]


@dataclass
class DocumentClient(ApplicationClient):
    """A step adds an order, deletes an old one, appends to a journal, and searches for all orders of the client."""

    orders: Members = field(default_factory=Members)
    entries: Members = field(default_factory=Members)

    @property
    def journal(self) -> str:
        """The key of a document that grows, so that its changes travel as deltas."""
        return f"journal:{self.number}"

    @property
    def search(self) -> Command:
        """The search for the client's orders."""
        return ("FT.SEARCH", INDEX, f"@client:{{c{self.number}}} @number:[1 +inf] parcel", "NOCONTENT", "LIMIT", 0, ROWS_MAX)

    def prepare(self) -> None:
        """Creates the journal. The first client also creates the index."""
        self.request("JSON.SET", self.journal, "$", json.dumps({"entries": [], "filler": list(range(3000))}))
        if self.number == 0:
            self.request("FT.CREATE", INDEX, *SCHEMA.split())

    def step(self) -> None:
        order = json.dumps({"client": f"c{self.number}", "number": self.steps, "text": "two parcels"})
        self.orders.add(self.steps, self.is_acknowledged(("JSON.SET", f"order:{self.number}:{self.steps}", "$", order)))
        if (old := self.steps - ORDERS_KEPT) > 0:
            self.orders.remove(old, self.is_acknowledged(("JSON.DEL", f"order:{self.number}:{old}")))
        self.entries.add(self.steps, self.is_acknowledged(("JSON.ARRAPPEND", self.journal, "$.entries", self.steps)))
        for error in self.orders.compare("a search", order_numbers(self.request(*self.search))):
            self.record_error(error)

    def check(self, port: int) -> list[str]:
        """Describes what is wrong with the orders and the journal that a node shows."""
        connection = Connection(port)
        found = order_numbers(connection.ask(*self.search))
        entries = json.loads(str(connection.ask("JSON.GET", self.journal, "$.entries[*]")))
        connection.close()
        errors = [*self.orders.compare("a search", found), *self.entries.compare(self.journal, entries)]
        return [f"{text} at port {port}" for text in errors]
