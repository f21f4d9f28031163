"""Swaps a stock cluster's binaries for the product's and back. No pod, revision, claim or slice may come or go."""

import itertools
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random

from ..area import Area
from ..attempt import SETTLE_TIMEOUT
from ..cluster import Cluster
from ..compare import differences
from ..config import API_SERVER, CONTROLLERS
from ..context import NAMESPACES, Context
from ..judge import judge
from ..kinds import PVC
from ..player import Player
from ..pod_steps import ALL_READY, REAP
from ..scenario import Outcome, Scenario
from ..shapes import WEB, Some, claim_spec, create, node, set_image, template, workload
from ..values import Object, Shape, dig
from ..views import controller_view
from ..wait import HarnessError, wait_for

WORKLOADS = "Deployment StatefulSet DaemonSet Job"
CLUSTER_NUMBERS = itertools.count()


def live_workload(rng: Random) -> Iterator[Shape]:
    """Makes a workload whose template has the things that serializers spell differently, and a Service for it."""
    kind = rng.choice(["Deployment", "StatefulSet", "DaemonSet"] * 3 + ["Job"])
    container = {
        "name": "c",
        "image": "v1",
        "command": ["sh", "-c", ("sleep 9", "true && sleep 9", "echo é >/dev/null")],
        "env?": Some(
            [{"name": "A", "value": ""}, {"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}]
        ),
        "resources?": {"requests": {"cpu": ("0.5", "100m"), "memory?": ("1024Mi", "1e9")}},
        "readinessProbe?": ({"httpGet": {"port": (80, "web")}}, {"grpc": {"port": 80}}),
        "securityContext?": {"runAsUser?": 0, "privileged?": False, "capabilities?": {}},
    }

    labels = {"path": "l", "resourceFieldRef": {"containerName": "c", "resource": "limits.cpu"}}
    sources: Shape = [{"emptyDir": {}}, {"hostPath": {"path": "/x"}}, {"downwardAPI": {"items": [labels]}}]
    pod: Object = {"containers": [container], "nodeSelector": {"pool": "$NS"}, "affinity??": {}}
    pod |= {"volumes?": Some({"name": f"v{n}", **source} for n, source in enumerate(sources))}
    pod |= {"serviceAccountName?": "default"} | ({} if kind == "DaemonSet" else {"nodeName": "$NS-n0"})

    spec = workload(**pod) | ({} if kind == "DaemonSet" else {"replicas": 2})
    if kind == "StatefulSet":
        spec["volumeClaimTemplates?"] = [{"metadata": {"name": "data"}, "spec": claim_spec()}]

    if kind == "Job":
        spec = {"template": template(restartPolicy="Never", **pod), "completions": 2, "completionMode?": "Indexed"}

    yield from (node(index, {"pool": "$NS"}) for index in range(2))
    yield create("Service", "s", spec={"selector": WEB, "ports": [{"port": 80}]})
    yield from (create(kind, "w", spec=spec), ALL_READY, ALL_READY)

    if kind != "Job" and rng.random() < 0.7:  # a rollout that is stuck, finished or undone
        yield from (set_image(kind, "v2"), REAP)
        endings: list[Shape] = [[], [ALL_READY, REAP, ALL_READY, REAP], [set_image(kind, "v1"), REAP, ALL_READY]]
        yield from rng.choice(endings)


def wait_until_quiet(cluster: Cluster, seconds: float) -> None:
    begun = time.monotonic()

    def is_quiet() -> bool:
        cluster.check_crashes()
        return max(cluster.heartbeats, default=0) > max([begun, *cluster.changed_at.values()]) + seconds

    wait_for("quiet", is_quiet)


def inventory(cluster: Cluster, area: Area) -> dict[str, Object]:
    wait_until_quiet(cluster, SETTLE_TIMEOUT)
    found: dict[str, Object] = defaultdict(dict)
    for kind in area.kinds.split():
        for meta in (item["metadata"] for item in cluster.items(kind)):
            state = {"uid": meta["uid"], "terminating": "deletionTimestamp" in meta}
            found[meta["namespace"]][f"{kind} {meta['name']}"] = state

    return found


def workload_view(player: Player) -> Object:
    view = controller_view(player, WORKLOADS.split())

    # races.toml accepts a reason only with its own message.
    if progressing := dig(view, "Deployment w.status.conditions.Progressing"):
        progressing["reason"] += f" {progressing.pop('message', '')}"

    return view


def play_together(cluster: Cluster, area: Area, scenarios: list[Scenario]) -> list[Player]:
    players = [Player(cluster, next(NAMESPACES)) for _ in scenarios]
    for player in players:
        player.enter()

    for steps in itertools.zip_longest(*(scenario.steps for scenario in scenarios)):
        for player, step in zip(players, steps):
            if step:
                player.play(step)

        wait_until_quiet(cluster, area.quiet)

    return players


def swap(cluster: Cluster, programs: tuple[str, ...], binaries: Path) -> None:
    for program in reversed(programs):
        cluster.stop(program)

    for program in programs:
        cluster.start(program, binaries)


def attempt(swapped: tuple[str, ...], context: Context, area: Area, scenarios: list[Scenario]) -> list[Outcome]:
    """Plays each scenario under stock, swaps, plays it again in a second namespace, and swaps back."""
    outcomes = [Outcome(scenario, note="read: before | after", stock_states=[{}]) for scenario in scenarios]
    played: list[tuple[str, Player, Outcome]] = []

    with context.cluster(context.options.stock, f"{scenarios[0].area}-{next(CLUSTER_NUMBERS)}") as cluster:
        cluster.prepare(area.programs, f"{area.kinds} {WORKLOADS}")

        for creator, successor in (("stock", "product"), ("product", "stock")):
            players = play_together(cluster, area, scenarios)
            before = inventory(cluster, area)
            for player, outcome in zip(players, outcomes):
                played.append((creator, player, outcome))
                state = outcome.stock_states[0] if creator == "stock" else outcome.product_state
                state["second-copy"] = workload_view(player)

            swap(cluster, swapped, getattr(context.options, successor))

            after = inventory(cluster, area)
            for origin, player, outcome in played:
                label = f"made-by-{origin}-passed-to-{successor}"
                record_changes(outcome, label, before[player.namespace], after[player.namespace])

    for outcome in outcomes:
        context.record(outcome, differences(outcome.stock_states[0], outcome.product_state))

    return outcomes


def record_changes(outcome: Outcome, label: str, before: Object, after: Object) -> None:
    """Records what a swap changed. No replay can excuse it, since stock's side is always empty."""
    if not before:
        raise HarnessError(f"{outcome.scenario.name} made nothing to take over")

    outcome.stock_states[0][label] = []
    outcome.product_state[label] = [str(change) for change in differences(before, after)]


def take_over(swapped: tuple[str, ...], context: Context, area: Area, scenarios: list[Scenario]) -> Iterator[Outcome]:
    attempts: dict[str, list[Outcome]] = defaultdict(list)

    while scenarios:
        played = attempt(swapped, context, area, scenarios)
        scenarios = []

        for latest in played:
            own = attempts[latest.scenario.name]
            own.append(latest)
            outcome = judge(own, context.is_ignored)

            if outcome.verdict == "differ" and len(own) <= context.options.repeats:
                scenarios.append(outcome.scenario)
            else:
                yield outcome


TAKEOVER = Area(live_workload, f"Pod ReplicaSet ControllerRevision EndpointSlice {PVC}", quiet=1.3)

AREAS = {
    "takeover": replace(TAKEOVER, runner=partial(take_over, (CONTROLLERS,))),
    "takeover-api": replace(TAKEOVER, runner=partial(take_over, (API_SERVER,))),
    "takeover-all": replace(TAKEOVER, runner=partial(take_over, (API_SERVER, CONTROLLERS))),
}
