import itertools
import unittest
from collections import defaultdict
from types import SimpleNamespace
from unittest import mock

from differential import attempt
from differential.compare import differences
from differential.wait import HarnessError, StockStalled


class Clock:
    now = 1000.0

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds


class FakeCluster:
    """Answers ten heartbeats a second, until it stalls."""

    processes = True

    def __init__(self, clock, seconds_until_stall):
        self.clock = clock
        self.started_at = clock.now
        self.stalls_at = clock.now + seconds_until_stall
        self.changed_at = defaultdict(float)

    @property
    def heartbeats(self):
        last = min(self.clock.now, self.stalls_at)
        return list(itertools.takewhile(lambda at: at > self.started_at, (last - n / 10 for n in range(20))))[::-1]

    def check_crashes(self):
        pass


def settle_unequal_states(stock_stalls_after=1000, product_stalls_after=1000):
    clock = Clock()
    players = [
        SimpleNamespace(cluster=FakeCluster(clock, seconds), namespace="n", state={"taints": taints})
        for seconds, taints in [(stock_stalls_after, 1), (product_stalls_after, 0)]
    ]
    context = SimpleNamespace(unlisted=lambda _, stock, product: list(differences(stock, product)))
    outcome = SimpleNamespace(scenario=SimpleNamespace(area="any"))
    area = SimpleNamespace(quiet=0.4, settled=None, events=False, break_tie=None, kinds="", view=lambda player, _: player.state)

    with mock.patch.object(attempt, "time", clock):
        return attempt.Attempt(context, outcome, area, *players).settle()


class Settling(unittest.TestCase):
    def test_unequal_states_settle_while_both_clusters_answer(self):
        self.assertEqual(settle_unequal_states(), ({"taints": 1}, {"taints": 0}))

    def test_stall_of_stock_is_no_difference(self):
        with self.assertRaises(StockStalled):
            settle_unequal_states(stock_stalls_after=2)

    def test_stall_of_the_product_is_not_put_down_to_stock(self):
        with self.assertRaises(HarnessError) as raised:
            settle_unequal_states(product_stalls_after=2)

        self.assertNotIsInstance(raised.exception, StockStalled)
