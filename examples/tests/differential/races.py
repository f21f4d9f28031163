"""Reads races.toml."""

import re
import tomllib
from dataclasses import dataclass
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

from .compare import Difference


@dataclass(frozen=True)
class Race:
    areas: list[str]
    pattern: str
    reason: str
    accepts: list[str]
    rejects: list[str]


@cache
def load_races() -> list[Race]:
    source = Path(__file__).with_name("races.toml").read_text()
    return [Race(**entry) for entry in tomllib.loads(source)["race"]]


@cache
def race_patterns(area: str) -> list[re.Pattern[str]]:
    races = [race for race in load_races() if any(fnmatch(area, glob) for glob in race.areas)]
    return [re.compile(rf"\A(?:{race.pattern})\Z") for race in races]


def is_listed_race(area: str, difference: Difference) -> bool:
    return any(map(difference.matches, race_patterns(area)))
