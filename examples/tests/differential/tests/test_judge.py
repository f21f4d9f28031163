import contextlib
import io
import re
import unittest
from argparse import Namespace
from pathlib import Path
from unittest.mock import patch

from differential import batches
from differential.compare import differences
from differential.context import Context
from differential.crashes import Crash
from differential.judge import judge, run_failure
from differential.report import Report
from differential.runner import PairRunner
from differential.scenario import Outcome, Scenario
from differential.wait import StockStalled

SCENARIO = Scenario("replicaset", "replicaset-1", [])
A = {"ReplicaSet w": {"replicas": 2, "ready": 2}}
B = {"ReplicaSet w": {"replicas": 1, "ready": 1}}
MIXED = {"ReplicaSet w": {"replicas": 1, "ready": 2}}


def context():
    return Context(Namespace(batches=1, repeats=2, shrink=False, ignore=re.compile("(?!)")), Path("unused"))


def played(stock, product, earlier=()):
    outcome = Outcome(SCENARIO, stock_states=[*earlier, stock], product_state=product, pressure=1)
    context().record(outcome, differences(stock, product))
    return outcome


def interrupted(error, pressure=1):
    return Outcome(SCENARIO).interrupted(error, pressure)


class ScenarioVerdict(unittest.TestCase):
    def check(self, expected, *attempts):
        for order in (attempts, attempts[::-1]):
            self.assertEqual(judge(list(order), context().is_ignored).verdict, expected)

    def test_race_if_stock_gives_our_result(self):
        self.check("race", played(A, B), played(B, B))
        self.check("race", played(A, B), played(B, A))

    def test_agreeing_replay_excuses_nothing(self):
        self.check("agree", played(A, A))
        self.check("differ", played(A, B), played(A, A))

    def test_race_if_only_a_listed_fault_keeps_stock_from_our_result(self):
        def ended(product, earlier=()):
            return Outcome(SCENARIO, ended_at="a fault of stock", stock_states=[*earlier, MIXED], product_state=product)

        self.check("race", played(A, B), ended(B))
        self.check("differ", played(A, B), ended(A))
        self.check("differ", played(A, B), ended(B, earlier=[A]))

    def test_mix_of_stock_results_differs(self):
        self.check("differ", played(A, MIXED), played(B, B))

    def test_stock_result_at_another_step_excuses_nothing(self):
        self.check("differ", played(A, B), played(B, B, earlier=[A]))
        self.check("differ", played(A, B, earlier=[B]), played(B, B))

    def test_wrong_replay_of_a_race_differs(self):
        self.check("differ", played(A, B), played(B, MIXED))

    def test_crash_outweighs_a_race(self):
        self.check("crash", played(A, B), played(B, B), interrupted(Crash()))

    def test_undecided_needs_both_load_and_a_stall_of_stock(self):
        self.check("undecided", interrupted(StockStalled()))
        self.check("error", interrupted(StockStalled(), pressure=0.4))
        self.check("error", interrupted(TimeoutError()))

    def test_stall_does_not_excuse_a_difference(self):
        self.check("differ", played(A, B), interrupted(StockStalled()))
        self.check("error", played(A, B).interrupted(StockStalled(), 1))

    def test_runner_replays_until_stock_gives_our_result(self):
        for differing, expected in ((2, "race"), (3, "differ")):
            with patch.object(PairRunner, "attempt", side_effect=[played(A, B)] * differing + [played(B, B)]):
                self.assertEqual(PairRunner(context(), None, None).evaluate(SCENARIO).verdict, expected)


class RunVerdict(unittest.TestCase):
    def passes(self, **counts):
        return not run_failure([Outcome(SCENARIO, verdict) for verdict, count in counts.items() for _ in range(count)])

    def verdicts(self, *runs):
        """Runs one scenario. Each of `runs` lists what its runner yields or raises."""
        remaining = iter(runs)

        def runner(*_):
            for result in next(remaining):
                if isinstance(result, Exception):
                    raise result

                yield Outcome(SCENARIO, result)

        report = Report(1, None)
        with patch.object(batches, "run_on_pair", runner), contextlib.redirect_stdout(io.StringIO()):
            batches.run_all(context(), report, [SCENARIO])

        return [outcome.verdict for outcome in report.outcomes]

    def test_one_failure_fails_the_run(self):
        self.assertTrue(self.passes(agree=99, race=1))
        for verdict in ("differ", "error", "crash"):
            self.assertFalse(self.passes(agree=99, **{verdict: 1}))

    def test_undecided_scenarios_are_limited(self):
        self.assertTrue(self.passes(agree=27, undecided=3))
        self.assertFalse(self.passes(agree=26, undecided=4))
        self.assertFalse(self.passes(undecided=1))
        self.assertFalse(self.passes())

    def test_undecided_scenario_must_pass_alone(self):
        self.assertEqual(self.verdicts(["undecided"], ["agree"]), ["undecided"])
        self.assertEqual(self.verdicts(["undecided"], ["differ"]), ["differ"])
        self.assertEqual(self.verdicts(["undecided"], ["undecided"]), ["error"])
        self.assertEqual(self.verdicts(["undecided"], ["agree", Crash()]), ["crash"])

    def test_failure_is_not_replayed_alone(self):
        self.assertEqual(self.verdicts(["differ"], ["agree"]), ["differ"])

    def test_crash_before_or_after_the_scenarios_is_reported(self):
        self.assertEqual(self.verdicts([Crash()]), ["crash"])
        self.assertEqual(self.verdicts(["agree", Crash()]), ["agree", "crash"])
