"""Checks that each pattern of intended.toml accepts a real difference, and hides no nearby wrong result. Also checks its page."""

import re
import tomllib
import unittest
from dataclasses import replace
from fnmatch import fnmatch
from http import HTTPStatus
from itertools import groupby
from pathlib import Path

from differential.area import all_areas
from differential.compare import Difference
from differential.intended import OMITTED_SECTIONS, SECTIONS, compile_pattern, intended_patterns, load_intended, render_page

TABLES = tomllib.loads(Path(__file__).with_name("intended_examples.toml").read_text())
EXAMPLES = [(area, example) for area, examples in TABLES.items() for example in examples]


def difference(example, change=()):
    fields = dict(example)
    for key, new in dict(change).items():
        fields[key] = new if isinstance(new, str) else fields[key].replace(*new)

    return Difference((fields["path"],), fields["stock"], fields["product"])


def matching_patterns(area, found):
    return [pattern.pattern for pattern in intended_patterns(area) if found.matches(pattern)]


def corruptions(real):
    """Yields results that are wrong whatever the pattern is for."""
    yield replace(real, path=("other",))

    for product in {"garbage", "<absent>", "-1", '{"garbage": 1}', '["garbage"]'} - {real.product}:
        yield replace(real, product=product)

    if code := re.match(r"\d{3} ", real.product):
        # A deletion gets 200 or 202, depending on the object's finalizers.
        right = {200, 202} if int(code[0]) == 202 else {int(code[0])}
        for status in set(HTTPStatus) - right:
            yield replace(real, product=f"{status.value}{real.product[3:]}")


class IntendedPatterns(unittest.TestCase):
    def assert_reported(self, area, wrong):
        with self.subTest(str(wrong)):
            self.assertEqual(matching_patterns(area, wrong), [])

    def test_each_pattern_has_its_own_example(self):
        matches = [matching_patterns(area, difference(example)) for area, example in EXAMPLES]
        patterns = [pattern for entry in load_intended() for pattern in entry.patterns]

        self.assertEqual([each for each in patterns if [compile_pattern(each).pattern] not in matches], [])

    def test_examples_are_accepted(self):
        self.assertEqual([each for area, each in EXAMPLES if not matching_patterns(area, difference(each))], [])

    def test_nearby_wrong_results_are_reported(self):
        for area, example in EXAMPLES:
            self.assertTrue(example["wrong"], example)
            for change in example["wrong"]:
                self.assert_reported(area, difference(example, change))

    def test_corrupted_results_are_reported(self):
        for area, example in EXAMPLES:
            for wrong in corruptions(difference(example)):
                self.assert_reported(area, wrong)

    def test_server_error_is_not_excused_as_client_error(self):
        message = 'Internal error occurred: failed calling webhook "a.test": connection refused'
        for area in all_areas():
            for code in (400, 422):
                self.assert_reported(area, Difference(("response", "code"), f"500 {message}", f"{code} {message}"))

    def test_areas_exist(self):
        globs = {glob for entry in load_intended() for glob in entry.areas} | set(TABLES)

        self.assertEqual([glob for glob in globs if not any(fnmatch(area, glob) for area in all_areas())], [])


class ManualPage(unittest.TestCase):
    def test_tables_are_the_sections_in_order(self):
        tables = [section for section, _ in groupby(entry.section for entry in load_intended())]

        self.assertEqual(tables, [*SECTIONS, *OMITTED_SECTIONS])

    def test_page_has_all_entries_except_those_of_omitted_sections(self):
        page = render_page(load_intended())
        missing = [entry for entry in load_intended() if entry.summary not in page]

        self.assertEqual(missing, [entry for entry in load_intended() if entry.section in OMITTED_SECTIONS])
