"""A scenario and its outcome."""

import traceback
from dataclasses import dataclass, field, replace
from http.client import HTTPException
from typing import Literal

from .compare import Difference
from .crashes import Crash
from .values import Object, Step
from .wait import HarnessError, StockStalled


@dataclass(frozen=True)
class Scenario:
    area: str
    name: str
    steps: list[Step]


@dataclass
class Outcome:
    scenario: Scenario  # up to the step that differed
    verdict: Literal["agree", "differ", "race", "undecided", "error", "crash"] = "agree"
    note: str = ""
    ended_at: str = ""  # why the remaining steps of an agreeing scenario were not compared
    found: list[Difference] = field(default_factory=list)
    ignored: dict[str, Difference] = field(default_factory=dict)  # one example by kind
    stock_states: list[Object] = field(default_factory=list)  # by step
    product_state: Object = field(default_factory=dict)
    seconds: float = 0
    attempts: list[str] = field(default_factory=list)  # the result of each, before it was judged
    stock_stalled: bool = False
    pressure: float = 0  # see PressureMeter

    @property
    def is_failure(self) -> bool:
        return self.verdict in ("differ", "error", "crash")

    def interrupted(self, error: Exception, pressure: float) -> "Outcome":
        """Adds the exception that ended an attempt."""
        if isinstance(error, Crash):
            return replace(self, verdict="crash", note=str(error))

        is_expected = isinstance(error, (HarnessError, OSError, HTTPException))
        note = str(error) if is_expected else "".join(traceback.format_exception(error))
        stock_stalled = isinstance(error, StockStalled) and not self.found
        return replace(self, verdict="error", note=note, stock_stalled=stock_stalled, pressure=pressure)
