"""Starts Kubernetes, and runs the scenarios one after the other."""

import argparse
import os
from pathlib import Path

from . import backups, scenarios, values
from .control_plane import ControlPlane
from .machines import Machines

SCENARIOS = {
    "values": values.check,
    "plain": scenarios.plain,
    "secure": scenarios.secure,
    "cache": backups.cache,
    "standby": backups.standby,
    "upgrade": scenarios.upgrade,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--previous-binary", type=Path, required=True)
    parser.add_argument("--state", type=Path, required=True)
    parser.add_argument("--scenario", choices=SCENARIOS)
    arguments = parser.parse_args()
    # The pods run as another user, who has to read their files.
    os.umask(0o022)
    machines = Machines(ControlPlane(arguments.state), arguments.binary, arguments.previous_binary)
    for name in [arguments.scenario] if arguments.scenario else SCENARIOS:
        SCENARIOS[name](machines)
        print(f"==== {name}: passed", flush=True)


main()
