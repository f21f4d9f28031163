import re
import unittest
from argparse import Namespace
from fnmatch import fnmatch
from pathlib import Path

from differential.area import all_areas
from differential.compare import Difference
from differential.context import Context
from differential.judge import judge
from differential.races import load_races
from differential.scenario import Outcome, Scenario


def verdict(area, example):
    path, stock, product = re.fullmatch(r"(.*): stock (.*) \| product (.*)", example).groups()
    context = Context(Namespace(ignore=re.compile("(?!)")), Path("unused"))
    outcome = Outcome(Scenario(area, area, []))

    context.record(outcome, [Difference((path,), stock, product)])
    return judge([outcome], context.is_listed).verdict


class ListedRaces(unittest.TestCase):
    def test_each_entry_accepts_its_race_and_rejects_a_nearby_result(self):
        for race in load_races():
            areas = [area for area in all_areas() if any(fnmatch(area, glob) for glob in race.areas)]

            with self.subTest(race.reason):
                self.assertEqual({verdict(area, each) for area in areas for each in race.accepts}, {"race"})
                self.assertEqual({verdict(area, each) for area in areas for each in race.rejects}, {"differ"})
