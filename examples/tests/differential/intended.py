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
PAGE = Path(__file__).parents[2] / "docs" / "reference" / "differences.md"
INTRODUCTION = """# Differences from upstream

This page lists where a cluster deliberately behaves differently from upstream Kubernetes. The differences that you are most likely to
meet come first, also within each section. Other pages have the [limits on requests](limits.md), the
[missing features](versions.md#missing-features) and the [defaults of flags](../operating/migrating.md#stock-defaults).

The [differential tests](../../tests/differential/README.md) compare with Kubernetes 1.34, so a later version may have fixed a fault that is
named here. The page is generated from [intended.toml](../../tests/differential/intended.toml), which also has the cosmetic differences.

"""
# The page's sections in order, by their tables in intended.toml.
SECTIONS = {
    "pods": "Pods and containers",
    "security": "Security",
    "volumes": "Volumes",
    "messages": "Messages, events and status",
    "workloads": "Workloads and scheduling",
    "deletion": "Deletion",
    "requests": "API requests",
    "apply": "Server-side apply",
    "extensions": "Admission and custom resources",
    "later-versions": "Upstream's changes since 1.34",
}
OMITTED_SECTIONS = ("cosmetic", "not-compared")


@dataclass(frozen=True)
class IntendedDifference:
    section: str
    areas: list[str]
    summary: str
    reason: str
    patterns: Sequence[Sequence[str]] = ()


@cache
def load_tables() -> Object:
    return tomllib.loads(SOURCE.read_text())


def load_intended() -> list[IntendedDifference]:
    tables = {key: entries for key, entries in load_tables().items() if key != "fragments"}
    return [IntendedDifference(key, **entry) for key, entries in tables.items() for entry in entries]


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
    lines = ["", f"## {title}", "", "| here | upstream, and why this differs |", "|---|---|"]
    for entry in entries:
        cells = (" ".join(cell.split()).replace("|", r"\|") for cell in (entry.summary, entry.reason))
        lines.append(f"| {' | '.join(cells)} |")

    return "\n".join(lines) + "\n"


def render_link(title: str) -> str:
    anchor = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
    return f"- [{title}](#{anchor})\n"


def render_page(entries: Sequence[IntendedDifference]) -> str:
    page = INTRODUCTION + "".join(map(render_link, SECTIONS.values()))
    for section, title in SECTIONS.items():
        page += render_section(title, (entry for entry in entries if entry.section == section))

    return page


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if the page is out of date")

    page = render_page(load_intended())
    if not parser.parse_args().check:
        PAGE.write_text(page)
    elif PAGE.read_text() != page:
        sys.exit(f"{PAGE} is out of date: run this without --check")


if __name__ == "__main__":
    main()
