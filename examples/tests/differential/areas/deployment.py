"""Rollouts and scaling of Deployments."""

import re
from collections.abc import Iterator
from random import Random

from ..area import Area
from ..player import Player
from ..pod_steps import ALL_READY, ONE_READY, POD_FAILURE, REAP
from ..shapes import EITHER, call, change, create, draw, no_wait, node, set_image, workload
from ..values import Object, Shape, dig
from ..views import controller_view, event_view


def deployments(rng: Random) -> Iterator[Shape]:
    limits = (
        {"maxSurge": (1, 2, "30%", "100%"), "maxUnavailable": (0, 1, "25%", "50%")},
        {"maxSurge": 0, "maxUnavailable": (1, 2, "10%")},
    )
    rolling = {"type": "RollingUpdate", "rollingUpdate": limits}
    strategy = (rolling, rolling, rolling, {"type": "Recreate", "rollingUpdate": None})
    spec = {"replicas": (2, 3, 5), "strategy": strategy, "minReadySeconds??": 500, "revisionHistoryLimit?": (0, 1)}

    yield node(0)
    yield create("Deployment", "w", spec=workload(nodeName="$NS-n0") | spec | {"paused???": True})
    yield (ALL_READY, ALL_READY, ONE_READY)
    yield set_image("Deployment", "v2")

    scale = change("Deployment", ("w", "w/scale"), replicas=(0, 1, 2, 4, 6, 7))
    rare = (
        change("Deployment", "w", strategy=strategy),
        change("Deployment", "w", minReadySeconds=(0, 500)),
        change("Deployment", "w", replicas=(1, 4), template={"spec": {"containers": [{"name": "c", "image": "v4"}]}}),
        call("merge", "Deployment", "w", {"metadata": {"annotations": {"kubernetes.io/change-cause": ("x", "y")}}}),
    )

    pause = change("Deployment", "w", paused=EITHER)
    yield from [(scale, scale, set_image("Deployment"), pause, rare, ALL_READY, ONE_READY, POD_FAILURE, REAP)] * 9

    if rng.random() < 0.4:
        yield no_wait(change("Deployment", "w", progressDeadlineSeconds=1, minReadySeconds=0))

        for move in (pause, (ALL_READY, scale)):
            yield from ({"do": "sleep", "seconds": 4}, no_wait(draw(rng, move)))

        yield {"do": "sleep", "seconds": 4}


def pruned_while_scaling_up(stock: Object, product: Object) -> set[str]:
    """Recognizes that stock deleted a paused Deployment's last ReplicaSet, which the product has scaled up."""
    spec = dig(stock, "Deployment w.spec", {})
    if not spec.get("paused") or spec["revisionHistoryLimit"] or any(key.startswith("ReplicaSet ") for key in stock):
        return set()

    sizes = [item["spec"]["replicas"] for key, item in product.items() if key.startswith("ReplicaSet ")]
    is_scaled_up = any(sizes) and sizes == [spec["replicas"]] == [dig(product, "Deployment w.status.replicas")]
    if not is_scaled_up or dig(product, "Deployment w.spec") != spec:
        return set()

    return {key for key in stock | product if key.startswith(("Deployment ", "ReplicaSet ", "Pod ", "Event/ReplicaSet/"))}


def without_sizes(message: str) -> str:
    return re.sub(r" from \d+ to \d+$", " from N to M", message)


def deployment_view(player: Player, kinds: list[str]) -> Object:
    """Once several pods became ready together during a rollout, the sizes of its steps depend on timing."""
    if player.state.pop("pods made ready", 0) > 1 and len(player.cluster.hashes[player.namespace]) > 1:
        player.state["event message"] = without_sizes

    return controller_view(player, kinds) | event_view(player, player.state.get("event message", str))


AREAS = {
    "deployment": Area(
        deployments, "Deployment ReplicaSet Pod Event", deployment_view, affected_by_stock_fault=pruned_while_scaling_up
    )
}
