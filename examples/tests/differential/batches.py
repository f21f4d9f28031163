"""Groups scenarios into batches, each of which gets new clusters."""

import time
import traceback
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from functools import partial

from .area import all_areas
from .context import Context
from .report import Report
from .runner import run_on_pair
from .scenario import Outcome, Scenario

BATCH_SIZE = 100  # bounds the cost of what finished scenarios leave behind
MAX_RETRIES = 6  # more failures than this are not put down to load


def batches(scenarios: list[Scenario]) -> Iterator[list[Scenario]]:
    groups: dict[object, list[Scenario]] = defaultdict(list)
    for scenario in scenarios:
        area = all_areas()[scenario.area]
        key = scenario.area if area.runner else (area.programs, area.config, area.setup, area.jobs)
        groups[key].append(scenario)

    for group in groups.values():
        size = len(group) if all_areas()[group[0].area].runner else BATCH_SIZE
        yield from (group[start : start + size] for start in range(0, len(group), size))


def run_batch(context: Context, report: Report, scenarios: list[Scenario]) -> None:
    area = all_areas()[scenarios[0].area]
    runner = area.runner or run_on_pair
    unfinished = {scenario.name: scenario for scenario in scenarios}
    begun = time.monotonic()

    try:
        for outcome in runner(context, area, scenarios):
            if context.closed:
                return

            report.add(outcome)
            unfinished.pop(outcome.scenario.name, None)
    except Exception:  # the other batches still run
        for scenario in unfinished.values() or scenarios[:1]:
            report.add(Outcome(scenario, "error", f"its batch failed: {traceback.format_exc()}"))

    names = ", ".join(sorted({scenario.area for scenario in scenarios}))
    print(f"-- {len(scenarios)} scenarios of {names} took {time.monotonic() - begun:.0f}s", flush=True)


def passes_alone(context: Context, scenario: Scenario, attempt: int) -> bool:
    report = Report(1, None)
    run_batch(replace(context, home=context.home / f"retry{attempt}-{scenario.name}"), report, [scenario])
    return bool(report.outcomes) and not any(outcome.is_failure for outcome in report.outcomes)


def retry_alone(context: Context, report: Report, scenarios: list[Scenario]) -> None:
    """Repeats each failed scenario on new clusters while nothing else runs. One that agrees there was a race."""
    failed = [outcome for outcome in report.outcomes if outcome.is_failure]
    if len(failed) > MAX_RETRIES or not context.options.repeats:
        return

    for first in failed:
        scenario = next(each for each in scenarios if each.name == first.scenario.name)

        # The default runner repeats a difference by itself.
        attempts = 1 + (context.options.repeats if all_areas()[scenario.area].runner else 0)
        if any(passes_alone(context, scenario, attempt) for attempt in range(attempts)):
            first.verdict = "race"
            print(f"RACE {scenario.name}: it passes alone", flush=True)


def run_all(context: Context, report: Report, scenarios: list[Scenario]) -> None:
    with ThreadPoolExecutor(context.options.batches) as pool, closing(context):
        list(pool.map(partial(run_batch, context, report), batches(scenarios)))
        retry_alone(context, report, scenarios)
