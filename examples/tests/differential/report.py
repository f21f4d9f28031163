"""Prints and saves outcomes."""

import json
import sys
import threading
from collections import Counter
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from .judge import run_failure
from .scenario import Outcome
from .values import text


@dataclass
class Report:
    total: int
    folder: Path | None
    outcomes: list[Outcome] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def add(self, outcome: Outcome) -> None:
        with self.lock:
            write_outcome(outcome, self.folder)
            self.outcomes.append(replace(outcome, stock_states=[], product_state={}))

            if len(self.outcomes) % 25 == 0:
                print(f"-- {len(self.outcomes)}/{self.total}: {count_verdicts(self.outcomes)}", flush=True)


def count_verdicts(outcomes: list[Outcome]) -> str:
    verdicts = Counter(outcome.verdict for outcome in outcomes)
    return ", ".join(f"{count} {verdict}" for verdict, count in sorted(verdicts.items()))


def write_outcome(outcome: Outcome, folder: Path | None) -> None:
    scenario = outcome.scenario
    if outcome.verdict != "agree":
        print(f"{outcome.verdict.upper()} {scenario.name} {outcome.note}")
        print(f"    attempts: {', '.join(outcome.attempts)}")
        if outcome.found:
            print(f"    after step {len(scenario.steps)}: {text(scenario.steps[-1:])[:240]}")

        for difference in list({each.kind: each for each in outcome.found}.values())[:8]:
            print(f"    {difference}")

        sys.stdout.flush()

    if folder:
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"{scenario.name}.json").write_text(json.dumps(vars(outcome), default=asdict))


def summarize(outcomes: list[Outcome]) -> bool:
    for kind, count in Counter(kind for outcome in outcomes for kind in outcome.ignored).most_common():
        print(f"ignored in {count}: {kind}")

    for area in sorted({outcome.scenario.area for outcome in outcomes}):
        own = [outcome for outcome in outcomes if outcome.scenario.area == area]
        mean = sum(outcome.seconds for outcome in own) / len(own)
        print(f"{area}: {count_verdicts(own)}" + (f" ({mean:.1f}s each)" if mean else ""))

        for reason, count in Counter(outcome.ended_at for outcome in own if outcome.ended_at).items():
            print(f"    {count} ended early at {reason}")

    for outcome in outcomes:
        if outcome.is_failure:
            cause = outcome.found[0] if outcome.verdict == "differ" else outcome.note
            print(f"FAILED {outcome.scenario.name}: {cause}")
        elif outcome.verdict == "undecided":
            print(f"UNDECIDED {outcome.scenario.name}: {outcome.note}")

    failure = run_failure(outcomes)
    print(f"{len(outcomes)} scenarios: {count_verdicts(outcomes)}")
    print(f"FAILED: {failure}" if failure else "PASSED")
    return not failure
