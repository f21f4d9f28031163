import re
import unittest
from pathlib import Path

from runner.inputs import read_checkout
from runner.schedule import startable
from runner.table import parse_table

MACHINE_SCENARIOS = Path("examples/tests/machines/scenarios")


class ParsingTest(unittest.TestCase):
    def test_bad_row_is_refused_with_its_line(self):
        for row in ("a run 1m shared - -", "a rn 1m shared - - x", "a run 1 shared - - x", "a run 1m shared b - x", "ok run 1m all - - x"):
            with self.subTest(row), self.assertRaisesRegex(ValueError, "line 2"):
                parse_table(f"ok run 1m shared - - true\n{row}")


class ScheduleTest(unittest.TestCase):
    def test_parts_start_when_their_share_is_free(self):
        cases = [
            ("", "compile1 compile2 shared1 shared2 shared3", "compile1 shared1 shared2"),
            ("compile1", "alone1 shared1", "alone1"),
            ("shared1", "alone1 shared2 compile1", "compile1"),
            ("compile1", "all1 shared1", ""),
            ("all1", "compile1 shared1", ""),
        ]
        for running, pending, expected in cases:
            with self.subTest(running=running, pending=pending):
                self.assertEqual(startable(self.parts(pending), self.parts(running), jobs=2), self.parts(expected))

    def parts(self, names):
        return [parse_table(f"{name} run 1m {name[:-1]} - - true")[name] for name in names.split()]


class RepositoryTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.table = parse_table(Path(".ci/parts").read_text())
        cls.checkout = read_checkout()

    def test_every_script_belongs_to_a_part(self):
        names = [name for name, part in self.table.items() if "*" not in part.reads]
        used = {path for name in names for path in self.checkout.files_read(self.table, name)}
        used |= {part.command for part in self.table.values()}

        scripts = {str(path) for folder in ("checks", "scenarios") for path in Path(".ci", folder).iterdir()}
        self.assertEqual(scripts - used, set())

    def test_every_machine_scenario_belongs_to_a_part(self):
        modules = {path.stem for path in MACHINE_SCENARIOS.iterdir()} - {"mod"}
        self.assertEqual(modules, set(re.findall(r"on_machines (\w+)", Path(".ci/parts").read_text())))

    def test_scenario_lists_the_pages_that_it_executes(self):
        pages = {(name, page) for name, part in self.table.items() for page in self.executed_pages(part.command)}
        self.assertLessEqual({("platform", "kubectl.md"), ("volumes", "storage.md")}, pages)

        for name, page in pages:
            with self.subTest(name):
                self.assertIn(page, [Path(path).name for path in self.checkout.files_read(self.table, name)])

    def executed_pages(self, command):
        paths = re.findall(r"\.ci/(?:scenarios|checks)/\S+", command)
        paths += [path for path in MACHINE_SCENARIOS.glob("*.rs") if command == f"on_machines {path.stem}"]

        code = "".join(re.sub(r"(?m)^\s*(#|//).*", "", Path(path).read_text()) for path in paths)
        return re.findall(r"[\w-]+\.md\b", code.replace("lib/tour", "kubectl.md"))
