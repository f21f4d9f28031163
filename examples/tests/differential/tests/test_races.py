import re
import unittest
from argparse import Namespace
from fnmatch import fnmatch
from pathlib import Path

from differential.area import all_areas
from differential.compare import Difference
from differential.context import Context
from differential.judge import judge
from differential.races import RACES
from differential.scenario import Outcome, Scenario


def verdict(area, step, example):
    path, stock, product = re.fullmatch(r"(.*): stock (.*) \| product (.*)", example).groups()
    context = Context(Namespace(ignore=re.compile("(?!)")), Path("unused"))
    outcome = Outcome(Scenario(area, area, [{"do": step}]))

    context.record(outcome, [Difference((path,), stock, product)])
    return judge([outcome], context.is_ignored).verdict


class ListedRaces(unittest.TestCase):
    def test_each_entry_accepts_its_race_and_rejects_a_nearby_result(self):
        for race in RACES:
            areas = [area for area in all_areas() if any(fnmatch(area, glob) for glob in race.areas)]

            with self.subTest(race.reason):
                accepted = {verdict(area, race.after, each) for area in areas for each in race.accepts}
                rejected = {verdict(area, race.after, each) for area in areas for each in race.rejects}
                self.assertEqual((accepted, rejected), ({"race"}, {"differ"}))

                self.assertEqual(verdict("other-area", race.after, race.accepts[0]), "differ")
                self.assertEqual(verdict(areas[0], "other-step", race.accepts[0]), "differ" if race.after else "race")
