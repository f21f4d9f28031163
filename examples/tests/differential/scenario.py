"""A scenario and its outcome."""

from dataclasses import dataclass, field
from typing import Literal

from .compare import Difference
from .values import Object, Step


@dataclass(frozen=True)
class Scenario:
    area: str
    name: str
    steps: list[Step]


@dataclass
class Outcome:
    scenario: Scenario  # up to the step that differed
    verdict: Literal["agree", "differ", "race", "error"] = "agree"
    note: str = ""
    ended_at: str = ""  # why the remaining steps of an agreeing scenario were not compared
    found: list[Difference] = field(default_factory=list)
    ignored: dict[str, Difference] = field(default_factory=dict)  # one example by kind
    stock_states: list[Object] = field(default_factory=list)
    product_state: Object = field(default_factory=dict)
    seconds: float = 0

    @property
    def is_failure(self) -> bool:
        return self.verdict in ("differ", "error")
