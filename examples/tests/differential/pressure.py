"""Measures the machine's load, from Linux's pressure stall information."""

import time
from pathlib import Path

FILES = [Path("/proc/pressure", resource) for resource in ("cpu", "io", "memory")]


class PressureMeter:
    def __init__(self) -> None:
        self.begun = time.monotonic()
        self.before = {file: stalled_seconds(file) for file in FILES}

    def read(self) -> float:
        """Returns the share of the meter's lifetime in which some task waited for the scarcest resource."""
        stalled = max(stalled_seconds(file) - before for file, before in self.before.items())
        return min(1, stalled / (time.monotonic() - self.begun))


def stalled_seconds(file: Path) -> float:
    try:
        some = file.read_text().splitlines()[0]
    except OSError:
        return 0  # without evidence, nothing is put down to load

    return int(some.rpartition("total=")[2]) / 1e6
