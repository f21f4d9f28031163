"""Prints results."""

import re
from collections import Counter

from .inputs import Checkout
from .results import Result, Results
from .table import Part, Table

ROW = "{:<18} {:<8} {:<15} {:>7} {:>7}  {}"


def minutes(seconds: float) -> str:
    return "{}:{:02}".format(*divmod(round(seconds), 60))


def print_part(name: str, result: Result, log: str) -> None:
    print(f"\n== {name}: {result.verdict} after {minutes(result.wall_seconds)}, CPU {minutes(result.cpu_seconds)}")
    print(log, flush=True)


def print_table(parts: list[Part], table: Table, checkout: Checkout, results: Results) -> None:
    print(ROW.format("part", "result", "commit", "wall", "CPU", "").rstrip())
    for part in parts:
        result = results.get(part.name)
        if result is None:
            print(ROW.format(part.name, "pending", "", "", "", "").rstrip())
            continue

        times = map(minutes, (result.wall_seconds, result.cpu_seconds))
        note = validity(result, checkout.commit, checkout.fingerprint(table, part.name))
        print(ROW.format(part.name, result.verdict, result.commit, *times, note).rstrip())

    print(f"The logs are in {results.folder}.")


def validity(result: Result, commit: str, fingerprint: str) -> str:
    if result.fingerprint != fingerprint:
        return "OUTDATED: its inputs have changed"

    return "" if result.commit == commit else "not run again: its inputs are the same"


def print_test_totals(log: str) -> None:
    """Counts the Rust tests, and the skips of tests and scenarios by reason. Cargo counts a skipped test as passed."""
    rows = re.findall(r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored", log, re.MULTILINE)
    skips = set(re.findall(r"SKIPPED (\S*): (.*)", log))

    if rows:
        passed, failed, ignored = (sum(map(int, column)) for column in zip(*rows))
        print(f"{ignored} ignored\n{passed} passed, {failed} failed, {len(skips)} skipped")

    for reason, count in Counter(reason for _, reason in skips).items():
        print(f"{count:>7} {reason}")


def print_failure(name: str, verdict: str, log: str) -> None:
    """Repeats the first failure of a log, or else its end, for those who see only the end of the output."""
    first = re.search(r"^(FAILED |---- .* stdout ----)", log, re.MULTILINE)
    lines = log[first.start() :].splitlines()[:30] if first else log.splitlines()[-30:]
    print(f"\n== {name}: {verdict}", *lines, sep="\n")
