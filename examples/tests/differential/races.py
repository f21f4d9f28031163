"""Reads races.toml."""

import re
import tomllib
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from .compare import Difference
from .scenario import Scenario
from .values import text


@dataclass(frozen=True)
class Race:
    areas: list[str]
    pattern: str
    reason: str
    accepts: list[str]
    rejects: list[str]
    after: str = ""

    def applies_to(self, scenario: Scenario) -> bool:
        return any(fnmatch(scenario.area, glob) for glob in self.areas) and self.after in text(scenario.steps[-1:])

    def matches(self, difference: Difference) -> bool:
        return difference.matches(re.compile(rf"\A(?:{self.pattern})\Z"))


RACES = [Race(**entry) for entry in tomllib.loads(Path(__file__).with_name("races.toml").read_text())["race"]]


def is_listed_race(scenario: Scenario, difference: Difference) -> bool:
    """`scenario` ends with the step that differed."""
    return any(race.applies_to(scenario) and race.matches(difference) for race in RACES)
