"""Detects panics of the embedded runtime's shims, whose logs are deleted with their pods."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ...crashes import PANIC, Crash


@contextmanager
def watching_shims(home: Path) -> Iterator[None]:
    """Keeps a hard link to each log of the node in `home`, and searches them at the end."""
    kept = home / "shim-logs"
    kept.mkdir()
    stopped = threading.Event()

    def keep_linking() -> None:
        while not stopped.wait(0.3):
            link_logs(home, kept)

    threading.Thread(target=keep_linking, daemon=True).start()
    try:
        yield
    finally:
        stopped.set()
        link_logs(home, kept)

        for log in kept.iterdir():
            if panic := PANIC.search(log.read_bytes()):
                raise Crash(f"a shim panicked: {panic[0].decode(errors='replace')}")


def link_logs(home: Path, kept: Path) -> None:
    for sandbox in home.glob("lib/kubelet/sandboxes/*"):
        with suppress(FileExistsError, FileNotFoundError):
            (kept / sandbox.name).hardlink_to(sandbox / "shim.log")
