"""The description of an area, and the discovery of areas."""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from random import Random
from typing import Any

from .cluster import Cluster
from .compare import Difference
from .config import CONTROLLERS, DEFAULT_CONFIG, ClusterConfig
from .context import Context
from .player import Player
from .scenario import Outcome, Scenario
from .shapes import draw
from .values import Object, Shape
from .views import controller_view


@dataclass(frozen=True)
class Area:
    generate: Callable[[Random], Iterator[Shape]]
    kinds: str = ""  # what is watched and compared
    view: Callable[[Player, list[str]], Object] = controller_view
    programs: tuple[str, ...] = (CONTROLLERS,)  # what runs beside the API server
    quiet: float = 0.8  # seconds without a change after which equal states count as settled

    # Replaces views.response_view.
    response_view: Callable[[Player, Any], Any] | None = None
    # Also compares the sets of events, after `event_message` has normalized each message.
    events: bool = False
    event_message: Callable[[str], str] = str
    # Only areas with the same instance share clusters.
    config: ClusterConfig = DEFAULT_CONFIG
    # Entered for each of the area's own two clusters once it runs, and left before it stops.
    setup: Callable[[Cluster], AbstractContextManager[object]] | None = None
    # The kinds deleted after a scenario, in order, because they would cost CPU or disturb the next one.
    cleanup: str = ""
    # Scenarios at once, instead of --jobs.
    jobs: int | None = None
    # A scenario ends early if stock's error message contains this. List the fault in intended.toml.
    stock_fault: str = ""
    # Recognizes such a fault in stock's and the product's view, and returns the keys that it affects.
    affected_by_stock_fault: Callable[[Object, Object], set[str]] | None = None
    # Tells from stock's player that there is no need to wait for a controller's heartbeat.
    settled: Callable[[Player], bool] | None = None
    # Gets stock's and the product's player while they differ, to align a choice that stock made at random.
    break_tie: Callable[[Player, Player, Outcome, Difference], None] | None = None
    # Removes from a view a random choice that cannot be aligned. A scenario ends early if nothing else differs.
    without_choice: Callable[[Player, Object], Object] | None = None
    # Replaces the whole runner. It gets all of the area's scenarios, and yields what `judge` says of each.
    runner: Callable[[Context, Area, list[Scenario]], Iterator[Outcome]] | None = None


@cache
def all_areas() -> dict[str, Area]:
    """Collects the `AREAS` of the modules and packages in areas/."""
    found: dict[str, Area] = {}
    for module in pkgutil.iter_modules([str(Path(__file__).with_name("areas"))]):
        areas = getattr(importlib.import_module(f".areas.{module.name}", __package__), "AREAS", {})
        if duplicates := found.keys() & areas.keys():
            raise ValueError(f"areas defined twice: {duplicates}")

        found |= areas

    return found


def generate_scenario(area: str, seed: int) -> Scenario:
    rng = Random(f"{area}-{seed}")
    return Scenario(area, f"{area}-{seed}", [draw(rng, shape) for shape in all_areas()[area].generate(rng)])
