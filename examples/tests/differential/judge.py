"""Decides a scenario's verdict from its attempts, and a run's from its scenarios."""

from collections.abc import Callable
from dataclasses import replace

from .compare import Difference, differences
from .races import is_listed_race
from .scenario import Outcome
from .values import Object

IsIgnored = Callable[[str, Difference], bool]  # gets the area's name

WORST_FIRST = ("crash", "differ", "error", "undecided", "race", "agree")
OVERLOAD = 0.5  # the pressure from which a machine counts as overloaded


def judge(attempts: list[Outcome], is_ignored: IsIgnored) -> Outcome:
    """Returns the worst attempt. A replay adds results of stock; it never cancels a result of the product."""
    judged = [judge_attempt(attempt, attempts, is_ignored) for attempt in attempts]
    worst = min(judged, key=lambda outcome: WORST_FIRST.index(outcome.verdict))
    return replace(worst, attempts=[attempt.verdict for attempt in attempts])


def judge_attempt(attempt: Outcome, attempts: list[Outcome], is_ignored: IsIgnored) -> Outcome:
    if attempt.verdict == "error" and attempt.stock_stalled and attempt.pressure >= OVERLOAD:
        evidence = f"stock stalled, and tasks waited for the machine {attempt.pressure:.0%} of the time"
        return replace(attempt, verdict="undecided", note=f"{evidence}: {attempt.note}")

    if attempt.verdict != "differ":
        return attempt

    if all(is_listed_race(attempt.scenario, difference) for difference in attempt.found):
        return replace(attempt, verdict="race", note="listed in races.toml")

    for number, other in enumerate(attempts, 1):
        if stock_gave_result(attempt, other, is_ignored):
            return replace(attempt, verdict="race", note=f"stock gave the product's result in attempt {number}")

    return attempt


def stock_gave_result(attempt: Outcome, other: Outcome, is_ignored: IsIgnored) -> bool:
    """Compares whole states, since a mix of two of stock's results may be wrong."""
    step = len(attempt.stock_states) - 1
    if other is attempt or not 0 <= step < len(other.stock_states):
        return False

    def is_result(state: Object) -> bool:
        return all(is_ignored(attempt.scenario.area, each) for each in differences(state, attempt.product_state))

    # If it ended here, stock's state was the product's, apart from a listed fault or choice.
    has_ended_here = bool(other.ended_at) and step == len(other.stock_states) - 1
    return is_result(other.stock_states[step]) or (has_ended_here and is_result(other.product_state))


def judge_replay_alone(undecided: Outcome, alone: list[Outcome]) -> Outcome:
    """An undecided scenario stays so if it passes alone, and otherwise fails."""
    if failures := [outcome for outcome in alone if outcome.is_failure]:
        return failures[0]

    if not alone or any(outcome.verdict == "undecided" for outcome in alone):
        return replace(undecided, verdict="error", note=f"undecided alone too: {undecided.note}")

    return replace(undecided, note=f"passes alone; before, {undecided.note}")


def has_too_many_undecided(outcomes: list[Outcome]) -> bool:
    count = sum(outcome.verdict == "undecided" for outcome in outcomes)
    return count > max(1, len(outcomes) // 10)


def run_failure(outcomes: list[Outcome]) -> str:
    """Returns why a run fails, or nothing if it passes."""
    if any(outcome.is_failure for outcome in outcomes):
        return "a scenario failed"

    if all(outcome.verdict == "undecided" for outcome in outcomes):
        return "no scenario was decided"

    return "too many scenarios are undecided" if has_too_many_undecided(outcomes) else ""
