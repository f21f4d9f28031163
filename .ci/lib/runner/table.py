"""Parses the table of parts."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum

SECONDS_PER_UNIT = {"s": 1, "m": 60, "h": 3600}


class Tier(Enum):
    SETUP = "setup"
    RUN = "run"
    LONG = "long"
    MANUAL = "manual"


class Load(Enum):
    COMPILE = "compile"
    SHARED = "shared"
    ALONE = "alone"
    ALL = "all"


@dataclass(frozen=True)
class Part:
    name: str
    tier: Tier
    timeout: int  # seconds
    load: Load
    needs: tuple[str, ...]
    reads: tuple[str, ...]
    command: str


Table = dict[str, Part]


def parse_table(source: str) -> Table:
    table: Table = {}
    for number, line in enumerate(source.splitlines(), start=1):
        if not line.strip() or line.startswith("#"):
            continue

        try:
            add_part(table, parse_row(line))
        except ValueError as error:
            raise ValueError(f"line {number} of the table: {error}") from error

    return table


def parse_row(line: str) -> Part:
    name, tier, timeout, load, needs, reads, command = line.split(maxsplit=6)
    return Part(name, Tier(tier), parse_duration(timeout), Load(load), parse_list(needs), parse_list(reads), command)


def parse_duration(cell: str) -> int:
    if cell[-1] not in SECONDS_PER_UNIT:
        raise ValueError(f"the timeout {cell} must end in s, m or h")

    return int(cell[:-1]) * SECONDS_PER_UNIT[cell[-1]]


def parse_list(cell: str) -> tuple[str, ...]:
    return () if cell == "-" else tuple(cell.split(","))


def add_part(table: Table, part: Part) -> None:
    if part.name in table:
        raise ValueError(f"{part.name} is listed twice")

    if unknown := set(part.needs) - table.keys():
        raise ValueError(f"{part.name} needs {', '.join(sorted(unknown))}, which no earlier row has")

    table[part.name] = part


def with_needs(table: Table, names: Iterable[str]) -> list[Part]:
    """Returns the named parts and all that they need, in the table's order."""
    selected = set(names)
    for part in reversed(table.values()):
        if part.name in selected:
            selected.update(part.needs)

    return [part for part in table.values() if part.name in selected]
