"""The API server's HTTP surface: raw bytes, status codes, headers and query parameters."""

from argparse import Namespace
from collections.abc import Iterator
from dataclasses import replace

from ...area import Area
from ...config import API_SERVER
from ...context import Context
from ...runner import run_on_pair
from ...scenario import Outcome, Scenario
from . import formats, kubelet, queries

GENERATORS = {
    "wire-formats": formats.resources,
    "wire-kinds": formats.every_kind,
    "wire-paths": formats.non_resources,
    "wire-queries": queries.resources,
    "wire-logs": kubelet.requests,
}


def run_with_watch_lists(context: Context, area: Area, scenarios: list[Scenario]) -> Iterator[Outcome]:
    """Gives stock the product's store. Its watch lists need etcd 3.4.31, which Debian and conda-forge lack."""
    links = context.home / f"{scenarios[0].name}-binaries"
    links.mkdir(parents=True)
    (links / API_SERVER).symlink_to(context.options.stock / API_SERVER)
    store = "kube-store" if (context.options.product / "kube-store").exists() else "etcd"
    (links / store).symlink_to((context.options.product / store).resolve(strict=True))

    options = Namespace(**vars(context.options) | {"stock": links})
    return run_on_pair(replace(context, options=options), area, scenarios)


AREAS = {
    name: Area(
        generate,
        programs=(),
        response_view=lambda _, response: response,
        config=kubelet.CONFIG,
        setup=kubelet.mock_kubelets,
        runner=run_with_watch_lists if generate in (formats.resources, queries.resources) else None,
    )
    for name, generate in GENERATORS.items()
}
