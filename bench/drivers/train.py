"""Runs the loads from which scripts/release.sh makes a profile for the compiler. The nodes write their counts when they stop.

Argument: an empty directory for the nodes. RINGKV_BIN names a binary that was built with `-Cprofile-generate`.
"""

import signal
import sys
from dataclasses import replace
from pathlib import Path

from measure.patterns import BODY, PATTERNS, Pattern, below, measure_pattern
from measure.rows import ONE_INSTALLED, THREE_INSTALLED
from measure.servers import Servers

SECONDS = 0.5
CLUSTERS = (
    ONE_INSTALLED,
    THREE_INSTALLED,
    replace(THREE_INSTALLED, has_disk=True, read_quorum=2),
    replace(THREE_INSTALLED, nodes=5),
)
KEYS = 1000
FILL = [("SET", f"k:{number}", BODY) for number in range(KEYS)]
PLAIN_COMMANDS = (
    Pattern("GET", lambda: [("GET", f"k:{below(KEYS)}")], FILL),
    Pattern("SET", lambda: [("SET", f"k:{below()}", BODY)]),
    Pattern("16 GETs", lambda: [("GET", f"k:{below(KEYS)}") for _ in range(16)], FILL),
    Pattern("16 SETs", lambda: [("SET", f"k:{below()}", BODY) for _ in range(16)]),
    Pattern("MGET and DEL", lambda: [("MGET", *(f"k:{below(KEYS)}" for _ in range(10))), ("DEL", f"k:{below()}")], FILL),
)


def main() -> None:
    """Runs each load at each cluster. Exits with an error if an operation fails."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with Servers(Path(sys.argv[1]), core=0, threads=None) as servers:
        for kind in CLUSTERS:
            server = servers.get(kind)
            for pattern in (*PLAIN_COMMANDS, *PATTERNS):
                if errors := measure_pattern(pattern, server, server.ports, SECONDS, wait=None).errors:
                    sys.exit(f"{pattern.title} has failed at {server.name}: {dict(errors)}")
            servers.stop_all_except()


if __name__ == "__main__":
    main()
