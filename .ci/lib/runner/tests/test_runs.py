import contextlib
import io
import re
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from runner.__main__ import main
from runner.results import Results
from runner.table import Tier


class RunTest(unittest.TestCase):
    def setUp(self):
        self.results = Results(Path(self.enterContext(tempfile.TemporaryDirectory())))
        self.enterContext(contextlib.chdir(self.enterContext(tempfile.TemporaryDirectory())))
        subprocess.run(["git", "init", "-q"], check=True)
        self.commit(".ci/lib/setup", "")

    def commit(self, path, *lines):
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        Path(path).write_text("\n".join(lines))
        subprocess.run("git add -A && git -c user.name=test -c user.email=test@test commit -qm test", shell=True, check=True)

    def check(self, status, started, *arguments, tier=Tier.LONG):
        with contextlib.redirect_stdout(io.StringIO()) as output:
            self.assertEqual(main(tier, self.results, list(arguments)), status)

        self.assertCountEqual(re.findall(r"-- (\S+) started", output.getvalue()), started.split())
        return output.getvalue()

    def test_failure_blocks_only_the_parts_that_need_it(self):
        self.commit(".ci/parts", "build setup 1m compile - - false | cat; true", "a long 1m shared build - true", "b long 1m all - - true")
        self.check(1, "build b")
        self.assertEqual([self.results.get(name).verdict for name in ("build", "a", "b")], ["FAILED", "BLOCKED", "passed"])
        self.check(1, "build")

    def test_second_run_is_refused(self):
        self.commit(".ci/parts", "a long 1m shared - - true")
        with self.results.locked(), self.assertRaisesRegex(SystemExit, "another run"):
            self.check(0, "")

    def test_timeout_fails(self):
        self.commit(".ci/parts", "a long 1s shared - - sleep infinity")
        self.assertIn("a: TIMEOUT", self.check(1, "a"))

    def test_only_a_long_part_may_be_not_run(self):
        self.commit(".ci/parts", "a long 1m shared - - exit 77", "b run 1m shared - - exit 77")
        self.assertIn("a: not run", self.check(0, "a"))
        self.check(0, "", "--status")
        self.check(0, "a")
        self.check(1, "b", tier=Tier.RUN)

    def test_change_voids_the_parts_that_it_can_affect(self):
        self.commit(".ci/parts", "a long 1m shared - guide.md true", "b long 1m shared - - : .ci/scenarios/b")
        self.check(0, "a b")

        for path, started in {"examples/docs/guide.md": "a", ".ci/scenarios/b": "b", "src/lib.rs": "a b", "other.md": ""}.items():
            self.commit(path, "changed")
            output = self.check(0, started)
            self.assertEqual(output.count("not run again"), 2 - len(started.split()))

    def test_edit_during_a_run_voids_its_result(self):
        self.commit(".ci/parts", "a long 1m shared - - touch lib.rs")
        self.check(0, "a")

        Path("lib.rs").unlink()
        self.assertIn("OUTDATED", self.check(1, "", "--status"))

    def test_run_tier_repeats_passed_parts_and_warns_when_slow(self):
        self.commit(".ci/parts", "a run 1m shared - - true")
        self.assertNotIn("WARNING", self.check(0, "a", tier=Tier.RUN))

        with mock.patch("runner.__main__.RUN_BUDGET_MINUTES", 0):
            self.assertIn("WARNING", self.check(0, "a", tier=Tier.RUN))
