"""The default runner, which plays scenarios on a pair of clusters."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack
from dataclasses import dataclass, replace

from .area import Area, all_areas
from .attempt import Attempt
from .cluster import Cluster
from .context import NAMESPACES, Context
from .judge import judge
from .player import Player
from .pressure import PressureMeter
from .scenario import Outcome, Scenario


def run_on_pair(context: Context, area: Area, scenarios: list[Scenario]) -> Iterator[Outcome]:
    """Runs scenarios on new clusters. Their areas have the same programs, config, setup and jobs as `area`."""
    areas = [all_areas()[scenario.area] for scenario in scenarios]
    kinds = " ".join(each.kinds + (" Event" if each.events else "") for each in areas)
    name = scenarios[0].name

    with ExitStack() as stack:
        stock = stack.enter_context(context.cluster(context.options.stock, f"{name}/stock", area.config))
        product = stack.enter_context(context.cluster(context.options.product, f"{name}/product", area.config))
        with ThreadPoolExecutor() as pool:
            stock_started = pool.submit(stock.prepare, area.programs, kinds)
            product.prepare(area.programs, kinds)
            with stock.attributing_timeouts():
                stock_started.result()

        if area.setup:
            stack.enter_context(area.setup(stock))
            stack.enter_context(area.setup(product))

        yield from PairRunner(context, stock, product).run(scenarios, area.jobs or context.options.jobs)


@dataclass
class PairRunner:
    context: Context
    stock: Cluster
    product: Cluster

    def run(self, scenarios: list[Scenario], jobs: int) -> Iterator[Outcome]:
        pool = ThreadPoolExecutor(jobs)
        try:
            for done in as_completed([pool.submit(self.timed, scenario) for scenario in scenarios]):
                yield done.result()
        finally:
            pool.shutdown(wait=False, cancel_futures=True)

    def timed(self, scenario: Scenario) -> Outcome:
        begun = time.monotonic()
        outcome = self.evaluate(scenario)
        return replace(outcome, seconds=time.monotonic() - begun)

    def evaluate(self, scenario: Scenario) -> Outcome:
        """Replays a scenario that differs, at two speeds, until stock has given each result of the product."""
        attempts = [self.attempt(scenario)]
        outcome = judge(attempts, self.context.is_ignored)

        while outcome.verdict == "differ" and len(attempts) <= self.context.options.repeats:
            attempts.append(self.attempt(outcome.scenario, slowly=len(attempts) % 2 == 0))
            outcome = judge(attempts, self.context.is_ignored)

        return self.shrink(outcome) if outcome.verdict == "differ" and self.context.options.shrink else outcome

    def shrink(self, outcome: Outcome) -> Outcome:
        """Drops each step without which the same kind of difference remains."""
        kind = outcome.found[0].kind
        for index in reversed(range(len(outcome.scenario.steps) - 1)):
            steps = outcome.scenario.steps
            shorter = self.attempt(replace(outcome.scenario, steps=steps[:index] + steps[index + 1 :]))
            outcome = shorter if any(each.kind == kind for each in shorter.found) else outcome

        return outcome

    def attempt(self, scenario: Scenario, slowly: bool = False) -> Outcome:
        outcome = Outcome(scenario)
        meter = PressureMeter()

        try:
            try:
                self.play(outcome, slowly)
            finally:
                self.stock.check_crashes()
                self.product.check_crashes()
        except Exception as error:  # a fault in one area must not end a long run
            return outcome.interrupted(error, meter.read())

        return outcome

    def play(self, outcome: Outcome, slowly: bool) -> None:
        area = all_areas()[outcome.scenario.area]
        area = replace(area, quiet=area.quiet * (2 if slowly else 1))
        namespace = next(NAMESPACES)
        attempt = Attempt(self.context, outcome, area, Player(self.stock, namespace), Player(self.product, namespace))

        try:
            attempt.run()
        finally:
            attempt.clean_up()
