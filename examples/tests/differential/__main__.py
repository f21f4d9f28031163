"""Runs seeded scenarios against stock Kubernetes and this project, and compares them. See README.md."""

import argparse
import json
import re
import signal
import sys
import tempfile
from pathlib import Path

from .area import all_areas, generate_scenario
from .batches import run_all
from .context import Context
from .report import Report, summarize
from .scenario import Scenario


def seed_range(argument: str) -> range:
    first, _, last = argument.partition("-")
    return range(int(first), int(last or first) + 1)


def regex(argument: str) -> re.Pattern[str]:
    return re.compile(argument)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="differential", description=__doc__)
    add = parser.add_argument
    add("stock", type=lambda path: Path(path).absolute(), help="a directory of binaries")
    add("product", type=lambda path: Path(path).absolute(), help="a directory of binaries")
    add("areas", nargs="*", help=f"default: all of {', '.join(all_areas())}")
    add("--seeds", type=seed_range, default="1-10", help="default: 1-10")
    add("--jobs", type=int, default=12, help="scenarios at once; the scheduler's always run one at a time")
    add("--batches", type=int, default=1, help="pairs of clusters at once")
    add("--repeats", type=int, default=6, help="replays in which stock may give a result that differed")
    add("--ignore", type=regex, default="(?!)", metavar="REGEX", help="play on past differences that match")
    add("--shrink", action="store_true", help="drop the steps that a difference does not need")
    add("--save", type=Path, metavar="FOLDER", help="write each scenario's steps and states here")
    add("--replay", type=Path, nargs="+", default=[], metavar="FILE", help="play saved scenarios")
    add("--keep", type=Path, metavar="FOLDER", help="keep the clusters' logs and data in this new folder")
    add("--no-rbac", action="store_true", help="run the components as administrators, not with their own roles")

    options = parser.parse_intermixed_args()
    if unknown := set(options.areas) - set(all_areas()):
        parser.error(f"unknown areas: {', '.join(sorted(unknown))}")

    return options


def main() -> int:
    options = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the clusters are stopped

    scenarios = [Scenario(**json.loads(path.read_text())["scenario"]) for path in options.replay]
    areas = options.areas or ([] if scenarios else all_areas())
    scenarios += [generate_scenario(area, seed) for area in areas for seed in options.seeds]

    report = Report(len(scenarios), options.save)
    with tempfile.TemporaryDirectory(prefix="differential-") as scratch:
        run_all(Context(options, Path(options.keep or scratch).absolute()), report, scenarios)

    return 0 if summarize(report.outcomes) else 1


if __name__ == "__main__":
    sys.exit(main())
