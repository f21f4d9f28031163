"""Detects exits and panics of the product's programs."""

import re
import subprocess
import threading
from dataclasses import dataclass, field
from pathlib import Path

PANIC = re.compile(rb"^.*\bpanicked\b.*\n?.*", re.MULTILINE)


class Crash(Exception):
    """A program of the product exited or panicked."""


@dataclass
class CrashMonitor:
    """Watches a process and its log. A process outlives the panic of a thread or task."""

    name: str
    process: subprocess.Popen[bytes]
    log: Path
    offset: int = 0  # of the first line that has not been searched in full
    expected_status: int | None = None  # set when the harness stops the process
    crash: str = ""
    lock: threading.Lock = field(default_factory=threading.Lock)

    def poll(self) -> str:
        """Describes the first crash, if there was one."""
        with self.lock:
            self.crash = self.crash or self.find_panic() or self.find_exit()
            return self.crash

    def expect_exit(self, status: int) -> None:
        self.poll()
        self.expected_status = status

    def find_panic(self) -> str:
        with self.log.open("rb") as log:
            log.seek(self.offset)
            added = log.read()

        self.offset += added.rfind(b"\n") + 1
        panic = PANIC.search(added)
        return f"{self.name} panicked: {panic[0].decode(errors='replace')}" if panic else ""

    def find_exit(self) -> str:
        status = self.process.poll()
        if status in (None, self.expected_status):
            return ""

        return f"{self.name} exited with status {status}: {self.log.read_text(errors='replace')[-1000:]}"
