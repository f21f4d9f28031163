"""Keeps the last result and log of each part."""

import fcntl
import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

# A part is blocked if one that it needs did not pass.
Verdict = Literal["passed", "not run", "FAILED", "TIMEOUT", "BLOCKED"]
ACCEPTED = {"passed", "not run"}


@dataclass(frozen=True)
class Result:
    verdict: Verdict
    commit: str
    fingerprint: str
    wall_seconds: float = 0
    cpu_seconds: float = 0

    @property
    def is_failure(self) -> bool:
        return self.verdict not in ACCEPTED


@dataclass(frozen=True)
class Results:
    folder: Path

    def path(self, name: str, suffix: str) -> Path:
        return self.folder / f"{name}.{suffix}"

    def log(self, name: str) -> str:
        return self.path(name, "log").read_text(errors="replace")

    def get(self, name: str) -> Result | None:
        try:
            return Result(**json.loads(self.path(name, "json").read_text()))
        except (FileNotFoundError, json.JSONDecodeError):
            return None

    def save(self, name: str, result: Result) -> None:
        self.path(name, "json").write_text(json.dumps(asdict(result)))

    def clear(self, name: str) -> None:
        for suffix in ("json", "log", "cpu"):
            self.path(name, suffix).write_text("")

    def verdict(self, name: str, fingerprint: str) -> Verdict | None:
        """Returns the last verdict, if it still holds."""
        result = self.get(name)
        return result.verdict if result and result.fingerprint == fingerprint else None

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Two runs would replace each other's builds and results."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with (self.folder / "lock").open("w") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                sys.exit(f"another run uses {self.folder}: wait for it, or set KUBE_CI_CACHE")

            yield
