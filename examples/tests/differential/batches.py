"""Groups scenarios into batches, each of which gets new clusters."""

import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from functools import partial

from .area import all_areas
from .context import Context
from .judge import has_too_many_undecided, judge, judge_replay_alone
from .pressure import PressureMeter
from .report import Report
from .runner import run_on_pair
from .scenario import Outcome, Scenario

BATCH_SIZE = 100  # bounds the cost of what finished scenarios leave behind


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
    meter = PressureMeter()

    try:
        for outcome in runner(context, area, scenarios):
            if context.closed:
                return

            report.add(outcome)
            unfinished.pop(outcome.scenario.name, None)
    except Exception as error:  # the other batches still run
        teardown = Scenario(scenarios[0].area, f"{scenarios[0].name}-teardown", [])
        for scenario in unfinished.values() or [teardown]:
            report.add(judge([Outcome(scenario).interrupted(error, meter.read())], context.is_ignored))

    names = ", ".join(sorted({scenario.area for scenario in scenarios}))
    print(f"-- {len(scenarios)} scenarios of {names} took {time.monotonic() - begun:.0f}s", flush=True)


def replay_undecided(context: Context, report: Report, scenarios: list[Scenario]) -> None:
    """Plays each undecided scenario on new clusters while no other runs."""
    if has_too_many_undecided(report.outcomes):
        return

    by_name = {scenario.name: scenario for scenario in scenarios}
    for index, outcome in enumerate(report.outcomes):
        if outcome.verdict == "undecided":
            name = outcome.scenario.name
            alone = Report(1, report.folder and report.folder / "alone")
            run_batch(replace(context, home=context.home / f"alone-{name}"), alone, [by_name[name]])
            report.outcomes[index] = judge_replay_alone(outcome, alone.outcomes)


def run_all(context: Context, report: Report, scenarios: list[Scenario]) -> None:
    with ThreadPoolExecutor(context.options.batches) as pool, closing(context):
        list(pool.map(partial(run_batch, context, report), batches(scenarios)))
        replay_undecided(context, report, scenarios)
