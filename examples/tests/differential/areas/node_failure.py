"""Node conditions, lost heartbeats, taint evictions and pod garbage collection."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from random import Random

from ..area import Area
from ..cluster import Cluster
from ..config import CONTROLLERS, ClusterConfig
from ..kinds import register_kind, url
from ..player import Player, step_type
from ..pod_steps import ALL_READY, pods
from ..shapes import ANY_POD, EITHER, ZONE, call, change, create, manifest, no_wait, node, pod_spec
from ..values import Object, Shape, condition, dig, text
from ..views import controller_view, event_view
from ..wait import wait_for

register_kind("Lease", "coordination.k8s.io/v1")

SILENT = "silent"  # the label of a node that sends no heartbeats
PRESSURES = ("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable")
ENABLED = ("replicaset", "garbage-collector", "node-lifecycle", "taint-eviction", "pod-garbage-collector")
FLAGS = (
    "--node-monitor-grace-period=12s --node-monitor-period=500ms --node-eviction-rate=100 "
    f"--controllers={','.join(f'{name}-controller' for name in ENABLED)}"
)


def renew_lease(cluster: Cluster, name: str) -> None:
    lease = manifest("Lease", name, spec={"renewTime": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"})
    with suppress(OSError):
        cluster.request("apply", url("Lease", "kube-node-lease", name) + "?fieldManager=twin", lease)


@contextmanager
def heartbeats(cluster: Cluster) -> Iterator[None]:
    """Renews the nodes' Leases. One node is always ready, since evictions stop when none is."""
    stopped = threading.Event()

    def renew() -> None:
        with ThreadPoolExecutor(8) as pool:
            while not stopped.wait(4):
                nodes = [each for namespace in list(cluster.objects) for each in Player(cluster, namespace).all("Node")]
                names = [each["metadata"]["name"] for each in nodes if not dig(each, f"metadata.labels.{SILENT}")]
                list(pool.map(lambda name: renew_lease(cluster, name), names))

    Player(cluster, "default").must(node(0))
    threading.Thread(target=renew, daemon=True).start()
    try:
        yield
    finally:
        stopped.set()


def readiness(player: Player, name: str) -> str:
    return str(condition(player.cluster.objects[player.namespace]["Node", name], "Ready")["status"])


@step_type("node-report")
def report(player: Player, name: str, conditions: list[Object]) -> Object:
    beat = {"lastHeartbeatTime": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"}
    body = {"metadata": {"labels": {SILENT: None}}, "status": {"conditions": [each | beat for each in conditions]}}
    return player.call("strategic", "Node", f"{name}/status", body)


@step_type("node-silence")
def silence(player: Player, name: str) -> Object:
    if readiness(player, name) == "False":
        player.state[name.replace(player.namespace, "$NS")] = "lost while not ready"

    return player.call("merge", "Node", name, {"metadata": {"labels": {SILENT: "true"}}})


@step_type("node-await-unreachable")
def await_unreachable(player: Player, name: str) -> None:
    wait_for("an unreachable node", lambda: readiness(player, name) == "Unknown", 90)


@step_type("node-await-collection")
def await_collection(player: Player, name: str) -> None:
    def is_waiting(pod: Object) -> bool:
        return bool(dig(pod, "spec.nodeName") == name and dig(pod, "metadata.deletionGracePeriodSeconds") != 0)

    wait_for("pod garbage collection", lambda: not any(map(is_waiting, player.all("Pod"))), 150)


@step_type("node-taint")
def toggle_taint(player: Player, name: str, key: str) -> Object:
    taints = dig(player.call("get", "Node", name), "object.spec.taints", [])
    others = [each for each in taints if each["key"] != key]
    added = [{"key": key, "value": "x", "effect": "NoExecute"}] if others == taints else []
    return player.call("merge", "Node", name, {"spec": {"taints": others + added}})


def tolerations(rng: Random) -> Shape:
    """A pod has one time limit, because stock never moves a scheduled eviction (see intended.toml)."""
    seconds = rng.choice([0, 3600, 3600])
    limited = {"effect": "NoExecute", "tolerationSeconds?": seconds}
    exists = limited | {"operator": "Exists"}

    own = rng.sample([exists, exists | {"key": "a"}, limited | {"key": ("a", "b"), "value": ("x", "y")}], 2)
    failures = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
    return own + [exists | {"key": key, "tolerationSeconds": seconds} for key in failures]


def node_failures(rng: Random) -> Iterator[Shape]:
    names = tuple(f"$NS-n{index}" for index in range(rng.choice([1, 1, 2, 4])))
    labels = {rng.choice([ZONE, "failure-domain.beta.kubernetes.io/zone"]): "$NS"}
    labels |= {"kubernetes.io/os?": "linux", "beta.kubernetes.io/os??": "other"}
    yield from (no_wait(node(index, labels)) for index in range(len(names)))

    for index in range(3):
        spec = pod_spec(nodeName=names, tolerations=tolerations(rng))
        yield create("Pod", f"p{index}", {"finalizers?": ["twin.test/hold"]}, spec=spec) | {"no_wait": index < 2}

    yield from (ALL_READY, pods(("unready", "delete"), pick=ANY_POD))
    if len(names) == 4:  # evictions stop at the third
        down = [{"type": "Ready", "status": "False"}]
        yield from ({"do": "node-report", "name": name, "conditions": down} for name in names[:3])

    conditions = [{"type": kind, "status": ("True", "False")} for kind in ("Ready", PRESSURES)]
    status = {"do": "node-report", "name": names, "conditions": conditions}
    taint = {"do": "node-taint", "name": names, "key": ("a", "a", "b")}
    alter = (status, status, taint, taint, change("Node", names, unschedulable=EITHER))
    lost = rng.choice(names)

    yield from [alter] * 2
    if rng.random() < 0.6:
        yield from (no_wait({"do": "node-silence", "name": lost}), {"do": "node-await-unreachable", "name": lost})

    yield from [alter] * 3
    if rng.random() < 0.1:
        yield from (no_wait(call("delete", "Node", lost)), {"do": "node-await-collection", "name": lost})


def node_view(player: Player, _: list[str]) -> Object:
    view = controller_view(player, ["Node", "Pod"])
    for item in view.values():
        item["spec"].get("taints", []).sort(key=text)
        if dig(item, "spec.nodeName") in player.state:
            item["readyOnLostNotReadyNode"] = item["status"]["conditions"].pop("Ready", None)  # for intended.toml

    events = event_view(player)
    if player.state:
        view["eventOnLostNotReadyNode"] = events.pop("Event/Pod/Warning/NodeNotReady Node is not ready", False)

    # Stock may also cancel an eviction that it has carried out.
    evicted = [key for key in events if "Marking for deletion" in key]
    for key in evicted:
        events.pop(key.replace("Marking for deletion", "Cancelling deletion of"), None)

    return view | events


CONFIG = ClusterConfig(flags={CONTROLLERS: FLAGS})
AREAS = {
    "node-failure": Area(
        node_failures, "Node Pod Event", node_view, quiet=1.2, config=CONFIG, setup=heartbeats, cleanup="Pod Node"
    )
}
