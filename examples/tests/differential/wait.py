"""Waiting with a deadline."""

import time
from collections.abc import Callable
from contextlib import suppress


class HarnessError(Exception):
    """A scenario could not be played, which says nothing about agreement."""


class StockStalled(HarnessError):
    """Stock missed a deadline, through no fault of the product."""


def wait_for(what: str, condition: Callable[[], object], seconds: float = 400) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return

        time.sleep(0.2)

    raise TimeoutError(f"timed out waiting for {what}")
