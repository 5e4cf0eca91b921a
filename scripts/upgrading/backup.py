"""A continuous backup that runs while the nodes are replaced."""

import os
import shutil
import subprocess
from pathlib import Path

from .cluster import READY_SECONDS_MAX, Cluster, wait_until

# The pause of writers that a moment may take. A busy machine needs more than the default.
PAUSE_MS_MAX = 2000


class ContinuousBackup:
    """The process of `ringkv backup --every`, and its files."""

    def __init__(self, cluster: Cluster, binary: str) -> None:
        self.store = cluster.dir / "backups"
        options = ["--config", cluster.config(), "--to", str(self.store), "--keep", "1", "--every", "1", "--max-pause", str(PAUSE_MS_MAX)]
        with (cluster.dir / "backup.log").open("w") as log:
            self.process = subprocess.Popen([binary, "backup", *options], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def moments(self) -> set[str]:
        """The names of the increments that are stored."""
        # Unlike `rglob`, this passes over a folder that the backup deletes meanwhile.
        names = (name for _, _, files in os.walk(self.store) for name in files)
        return {name for name in names if name.endswith(".changes") and not name.startswith("partial")}

    def wait_for_moments(self, known: set[str], count: int) -> None:
        """Waits until so many moments have been stored beyond the `known` ones. Ends the program if the backup has ended."""

        def has_stored() -> bool:
            if self.process.poll() is not None:
                raise SystemExit(f"the continuous backup has ended with {self.process.returncode}")
            return len(self.moments() - known) >= count

        wait_until("the continuous backup stores a moment", has_stored)

    def keep_copy(self, name: str) -> Path:
        """Links the complete files into another folder, since a later whole backup displaces them."""
        ignore = shutil.ignore_patterns("*partial*")
        return Path(shutil.copytree(self.store, self.store.with_name(name), copy_function=os.link, ignore=ignore))

    def finish(self) -> None:
        """Has the backup store a last moment and exit. Ends the program if that fails."""
        self.process.terminate()
        if self.process.wait(READY_SECONDS_MAX):
            raise SystemExit(f"the continuous backup has ended with {self.process.returncode}")

    def kill(self) -> None:
        """Ends the process if it still runs."""
        self.process.kill()
        self.process.wait()
