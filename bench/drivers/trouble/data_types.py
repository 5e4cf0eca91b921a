"""The commands that write and count the elements of each type."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Collection:
    """A type. In its templates # stands for a number, which makes the elements of two commands differ."""

    write: str
    element: str
    length: str
    # Whether all that one command writes counts as one in the length.
    has_entries: bool = False
    # How often the value holds the bytes of an element.
    copies: int = 1

    def command(self, key: str, elements: int, element_bytes: int) -> str:
        """The template of a command that adds so many elements."""
        added = [self.element.format(name=f"#.{index}", data="x" * element_bytes) for index in range(elements)]
        return " ".join([self.write.format(key=key), *added])


COLLECTIONS = {
    "list": Collection("RPUSH {key}", "{name}{data}", "LLEN"),
    "hash": Collection("HSET {key}", "{name} {data}", "HLEN"),
    "set": Collection("SADD {key}", "{name}{data}", "SCARD"),
    "zset": Collection("ZADD {key}", "{name} {name}{data}", "ZCARD", copies=2),
    "stream": Collection("XADD {key} *", "{name} {data}", "XLEN", has_entries=True),
}
