"""The options and resources that runners share."""

import argparse
import itertools
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from .cluster import Cluster
from .compare import Difference, differences
from .config import DEFAULT_CONFIG, ClusterConfig
from .intended import intended_patterns
from .scenario import Outcome
from .values import Object

NAMESPACES = map("tw{:05}".format, itertools.count())


@dataclass
class Context:
    options: argparse.Namespace  # `stock` and `product` are absolute directories
    home: Path
    clusters: set[Cluster] = field(default_factory=set)
    closed: bool = False

    @contextmanager
    def cluster(self, binaries: Path, name: str, config: ClusterConfig = DEFAULT_CONFIG) -> Iterator[Cluster]:
        """Yields a cluster that `prepare` starts, and stops it afterwards. Then raises any crash in it."""
        cluster = Cluster(binaries, self.home / name, not self.options.no_rbac, config)
        self.clusters.add(cluster)
        cluster.closed = self.closed

        try:
            yield cluster
        finally:
            cluster.close()
            self.clusters.remove(cluster)
            if not self.options.keep:
                shutil.rmtree(cluster.home / "store", ignore_errors=True)

            cluster.check_crashes()

    def is_ignored(self, area: str, difference: Difference) -> bool:
        return any(map(difference.matches, [self.options.ignore, *intended_patterns(area)]))

    def unlisted(self, area: str, stock: Object, product: Object) -> list[Difference]:
        return [each for each in differences(stock, product) if not self.is_ignored(area, each)]

    def record(self, outcome: Outcome, found: Iterable[Difference]) -> None:
        """Adds differences to an outcome, which differs unless all are intended or ignored."""
        for difference in found:
            if self.is_ignored(outcome.scenario.area, difference):
                outcome.ignored.setdefault(difference.kind, difference)
            else:
                outcome.found.append(difference)
                outcome.verdict = "differ"

    def close(self) -> None:
        self.closed = True
        for cluster in list(self.clusters):
            cluster.close()
