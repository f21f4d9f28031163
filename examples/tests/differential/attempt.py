"""One run of one scenario on both clusters."""

import itertools
import time
from dataclasses import dataclass, replace
from typing import Any

from .area import Area
from .compare import differences
from .context import Context
from .player import Player
from .scenario import Outcome
from .values import Object, Step, dig
from .views import event_view, response_view
from .wait import HarnessError, StockStalled
from .writes import may_diverge

SETTLE_TIMEOUT = 6.0  # seconds without a change after which unequal states count as settled
EVENT_TIMEOUT = 40.0  # the same if events differ: a controller writes them one at a time, for all scenarios
STALL_TIMEOUT = 120.0  # seconds without an answered heartbeat after which stock counts as stalled


@dataclass
class Attempt:
    context: Context
    outcome: Outcome
    area: Area
    stock: Player
    product: Player

    def run(self) -> None:
        scenario = self.outcome.scenario
        for player in (self.stock, self.product):
            with player.cluster.attributing_timeouts():
                player.enter()

        for index, step in enumerate(scenario.steps):
            stock, product = self.play_on_both(step)
            self.outcome.stock_states.append(stock)
            self.outcome.product_state = product
            self.outcome.ended_at = self.reason_to_end(stock, product)

            if not self.outcome.ended_at:
                self.context.record(self.outcome, differences(stock, product))

            if self.outcome.ended_at or self.outcome.found:
                self.outcome.scenario = replace(scenario, steps=scenario.steps[: index + 1])
                return

    def play_on_both(self, step: Step) -> tuple[Object, Object]:
        stock_response = self.play(self.stock, step)
        product_response = self.play(self.product, step)
        stock, product = self.settle() if self.area.programs and not step.get("no_wait") else ({}, {})
        return stock | {"response": stock_response}, product | {"response": product_response}

    def reason_to_end(self, stock: Object, product: Object) -> str:
        """Names the listed cause that leaves the clusters unlike, if it explains every difference."""
        found = self.context.unlisted(self.outcome.scenario.area, stock, product)
        is_marked = self.area.stock_fault and self.area.stock_fault in dig(stock, "response.note", "")
        if is_marked and all(may_diverge(stock["response"], product["response"], each) for each in found):
            return "a fault of stock or another intended difference"

        if not found:
            return ""

        affected = self.area.affected_by_stock_fault
        if affected and {each.path[0] for each in found} <= affected(stock, product):
            return "a fault of stock"

        mask = self.area.without_choice
        if mask and mask(self.stock, stock) == mask(self.product, product):
            return "a random choice of stock"

        return ""

    def play(self, player: Player, step: Step) -> Any:
        with player.cluster.attributing_timeouts():
            response = player.play(step)

        if self.area.response_view:
            return self.area.response_view(player, response)

        return response_view(player, response, with_object=not self.area.programs)

    def view(self, player: Player) -> Object:
        events = event_view(player, self.area.event_message) if self.area.events else {}
        return self.area.view(player, self.area.kinds.split()) | events

    def settle(self) -> tuple[Object, Object]:
        players = (self.stock, self.product)
        begun = time.monotonic()
        seen_at = 0.0
        timeout = SETTLE_TIMEOUT
        stock: Object = {}
        product: Object = {}

        while self.stock.cluster.processes and time.monotonic() < begun + 400:
            time.sleep(min(self.area.quiet / 2, 0.2))
            self.product.cluster.check_crashes()

            changed_at = max(begun, *(player.cluster.changed_at[player.namespace] for player in players))
            idle = time.monotonic() - changed_at
            heartbeats = min(sum(at > changed_at for at in player.cluster.heartbeats[-20:]) for player in players)
            settled = self.area.settled and self.area.settled(self.stock)

            if idle < self.area.quiet or not (heartbeats or settled):
                continue

            if changed_at != seen_at:
                seen_at = changed_at
                stock, product = (self.view(player) for player in players)
                found = self.context.unlisted(self.outcome.scenario.area, stock, product)
                if not found and "busy" not in stock:
                    return stock, product

                events_differ = any(each.kind.startswith("Event/") for each in found)
                timeout = EVENT_TIMEOUT if events_differ else SETTLE_TIMEOUT

                for difference in found:
                    if self.area.break_tie:
                        self.area.break_tie(self.stock, self.product, self.outcome, difference)
            elif heartbeats >= 5 and min(map(last_heartbeat, players)) >= changed_at + timeout + self.area.quiet:
                return stock, product

        if last_heartbeat(self.stock) < max(begun, time.monotonic() - STALL_TIMEOUT):
            raise StockStalled("its controllers answered no heartbeat")

        raise HarnessError("the clusters did not settle")

    def clean_up(self) -> None:
        for player, kind in itertools.product((self.stock, self.product), self.area.cleanup.split()):
            player.delete_all(kind)


def last_heartbeat(player: Player) -> float:
    """Returns when the cluster was last seen working. Time after that does not show that it has settled."""
    return max(player.cluster.heartbeats[-1:], default=0)
