"""The command line of .ci/run and .ci/long."""

import argparse
import os
import signal
import sys
import time
from pathlib import Path

from .driver import Driver
from .inputs import read_checkout
from .report import minutes, print_failure, print_table, print_test_totals
from .results import ACCEPTED, Results
from .table import Table, Tier, parse_table, with_needs

RUN_BUDGET_MINUTES = 60


def parse_arguments(tier: Tier, table: Table, arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=f".ci/{tier.value}", description="Runs parts of .ci/parts.")
    parser.add_argument("parts", nargs="*", metavar="PART", help="run these, and what they need")
    parser.add_argument("--status", action="store_true", help="only show the last results")
    parser.add_argument("--resume", action="store_true", help="skip parts that have passed with the same inputs")
    parser.add_argument("--jobs", type=int, default=len(os.sched_getaffinity(0)) + 1, help="shared parts at once")

    options = parser.parse_args(arguments)
    if unknown := set(options.parts) - table.keys():
        parser.error(f"no part {', '.join(sorted(unknown))}; there are: {' '.join(table)}")

    if options.jobs < 1:
        parser.error("--jobs must be at least 1")

    if not options.parts:
        options.parts = [part.name for part in table.values() if part.tier is tier]
        options.resume |= tier is Tier.LONG

    return options


def print_summary(driver: Driver, tier: Tier, wall_seconds: float) -> None:
    for name, result in driver.finished.items():
        if result.is_failure:
            print_failure(name, result.verdict, driver.results.log(name))

    cpu_seconds = sum(result.cpu_seconds for result in driver.finished.values())
    print(f"\n== total: {minutes(wall_seconds)}, CPU {minutes(cpu_seconds)}")
    if tier is Tier.RUN and wall_seconds > RUN_BUDGET_MINUTES * 60:
        print(f"WARNING: this took over {RUN_BUDGET_MINUTES} minutes. Speed up the slowest parts, or move some to the long tier.")

    print_test_totals("".join(map(driver.results.log, driver.finished)))


def main(tier: Tier, results: Results, arguments: list[str]) -> int:
    started_at = time.monotonic()
    table = parse_table(Path(".ci/parts").read_text())
    options = parse_arguments(tier, table, arguments)
    checkout = read_checkout()

    shown = with_needs(table, options.parts)
    verdicts = {part.name: results.verdict(part.name, checkout.fingerprint(table, part.name)) for part in shown}
    if options.status:
        print_table(shown, table, checkout, results)
        return 0 if ACCEPTED.issuperset(verdicts.values()) else 1

    remaining = [name for name, verdict in verdicts.items() if verdict != "passed"]
    driver = Driver(table, checkout, results, options.jobs)
    try:
        with results.locked():
            driver.run(with_needs(table, remaining) if options.resume else shown)
    except KeyboardInterrupt:
        return 130
    finally:
        print_table(shown, table, checkout, results)

    print_summary(driver, tier, time.monotonic() - started_at)
    return 1 if any(result.is_failure for result in driver.finished.values()) else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    sys.exit(main(Tier(sys.argv[1]), Results(Path(sys.argv[2])), sys.argv[3:]))
