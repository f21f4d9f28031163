"""Finds the files that can affect a part's result."""

import hashlib
import subprocess
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from .table import Table, with_needs

# These affect a part only if it reads them. Any other file affects every part.
ONLY_IF_READ = (
    "*.md",
    "examples/docs/*.png",
    "*/tests.rs",
    "*/tests/*.rs",
    "examples/tests/differential/*",
    ".ci/checks/*",
    ".ci/scenarios/*",
    ".ci/lib/runner/*",
    ".ci/parts",
    ".github/*",
)


@dataclass(frozen=True)
class Checkout:
    commit: str
    common_digest: str  # of the files that affect every part
    digests: dict[str, str]  # of each other file

    def fingerprint(self, table: Table, name: str) -> str:
        """Changes with anything in the checkout that can affect the part."""
        commands = [part.command for part in with_needs(table, [name])]
        digests = [(path, self.digests[path]) for path in self.files_read(table, name)]
        return digest([self.common_digest, commands, digests])

    def files_read(self, table: Table, name: str) -> list[str]:
        parts = with_needs(table, [name])
        words = {word for part in parts for word in part.command.split()}
        globs = [folder + glob for part in parts for glob in part.reads for folder in ("", "examples/docs/")]
        return [path for path in self.digests if path in words or any(fnmatch(path, glob) for glob in globs)]


def read_checkout() -> Checkout:
    paths = git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    files = {path: file_digest(Path(path)) for path in sorted(paths) if Path(path).is_file()}
    digests = {path: files.pop(path) for path in list(files) if any(fnmatch(path, glob) for glob in ONLY_IF_READ)}

    suffix = "-dirty" if git("status", "--porcelain") else ""
    return Checkout(git("rev-parse", "--short=8", "HEAD") + suffix, digest(files), digests)


def file_digest(path: Path) -> str:
    is_executable = bool(path.stat().st_mode & 0o100)
    return f"{hashlib.sha256(path.read_bytes()).hexdigest()} {is_executable}"


def digest(value: object) -> str:
    return hashlib.sha256(repr(value).encode()).hexdigest()


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], text=True).strip()
