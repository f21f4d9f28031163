"""Decides which parts run side by side."""

from collections import Counter

from .table import Load, Part


def demand(load: Load, jobs: int) -> Counter[str]:
    return {
        Load.COMPILE: Counter(cargo=1),
        Load.SHARED: Counter(jobs=1),
        Load.ALONE: Counter(jobs=jobs),
        Load.ALL: Counter(cargo=1, jobs=jobs),
    }[load]


def startable(pending: list[Part], running: list[Part], jobs: int) -> list[Part]:
    """Returns the parts to start now. One that must wait reserves its share, so that later ones cannot starve it."""
    unfinished = {part.name for part in pending + running}
    free = demand(Load.ALL, jobs)
    for part in running:
        free -= demand(part.load, jobs)

    chosen = []
    for part in pending:
        if unfinished.intersection(part.needs):
            continue

        if demand(part.load, jobs) <= free:
            chosen.append(part)

        free -= demand(part.load, jobs)

    return chosen
