"""Reads intended.toml, and generates the manual's page from it."""

import argparse
import re
import sys
import tomllib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

from .values import Object

SOURCE = Path(__file__).with_name("intended.toml")
PAGE = Path(__file__).parents[2] / "docs" / "differences.md"
INTRODUCTION = """# Differences from upstream

Generated from [intended.toml](../../tests/differential/intended.toml). The [differential tests](../../tests/differential/README.md) compare
these components with stock 1.34. [Limits](limits.md) has the details of refused requests, and
[Stock defaults](../operating/migrating.md#stock-defaults) those of absent flags.
"""
COMPONENTS = {
    "api-server": "API server",
    "controllers": "Controllers",
    "scheduler": "Scheduler",
    "kubelet": "Kubelet",
    "embedded-runtime": "Embedded runtime",
    "flags": "Flags",
}


@dataclass(frozen=True)
class IntendedDifference:
    component: str
    areas: list[str]
    summary: str
    reason: str
    patterns: Sequence[Sequence[str]] = ()
    version_change: bool = False


@cache
def load_tables() -> Object:
    return tomllib.loads(SOURCE.read_text())


def load_intended() -> list[IntendedDifference]:
    tables = {key: entries for key, entries in load_tables().items() if key != "fragments"}
    return [IntendedDifference(COMPONENTS[key], **entry) for key, entries in tables.items() for entry in entries]


@cache
def intended_patterns(area: str) -> list[re.Pattern[str]]:
    entries = [entry for entry in load_intended() if any(fnmatch(area, glob) for glob in entry.areas)]
    return [compile_pattern(pattern) for entry in entries for pattern in entry.patterns]


def compile_pattern(pattern: Sequence[str]) -> re.Pattern[str]:
    """Joins the regexes of a path and two values into one for `Difference.matches`."""
    path, stock, product = map(expand_fragments, pattern)
    return re.compile(rf"\A{path}: stock {stock} \| product {product}\Z", re.DOTALL)


def expand_fragments(regex: str) -> str:
    expanded = re.sub(r"<<([\w-]+)>>", lambda name: expand_fragments(load_tables()["fragments"][name[1]]), regex)
    return f"(?:{expanded})"


def render_section(title: str, entries: Iterable[IntendedDifference]) -> str:
    lines = ["", f"## {title}", "", "| difference | reason |", "|---|---|"]
    for entry in entries:
        cells = (" ".join(cell.split()).replace("|", r"\|") for cell in (entry.summary, entry.reason))
        lines.append(f"| {' | '.join(cells)} |")

    return "\n".join(lines) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if the page is out of date")

    entries = [entry for entry in load_intended() if not entry.summary.startswith("Not compared:")]
    page = INTRODUCTION
    for title in COMPONENTS.values():
        page += render_section(title, (each for each in entries if each.component == title and not each.version_change))

    page += render_section("Upstream's changes from 1.34 to 1.36", (each for each in entries if each.version_change))

    if not parser.parse_args().check:
        PAGE.write_text(page)
    elif PAGE.read_text() != page:
        sys.exit(f"{PAGE} is out of date: run this without --check")


if __name__ == "__main__":
    main()
