"""Scheduling, preemption and volume topology."""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from random import Random

from ..area import Area
from ..compare import Difference
from ..config import CONTROLLERS, SCHEDULER
from ..kinds import PDB, PV, PVC
from ..normalize import scrubbed
from ..player import Player, step_type
from ..pod_steps import REAP, act, pod_state, pods
from ..scenario import Outcome
from ..shapes import (
    ANY_POD,
    EFFECTS,
    HOST,
    PREFERRED,
    REQUIRED,
    ZONE,
    Some,
    call,
    change,
    claim_spec,
    create,
    no_wait,
    node,
    pod_spec,
    volume_spec,
)
from ..values import Object, Shape, Step, condition, dig, merged, text

APPS = ("a", "b", "c")
APP_SELECTOR: Shape = (
    {"matchLabels": {"app": APPS}},
    {"matchLabels": {"app": "a"}},
    ({}, {"matchExpressions": [{"key": "app", "operator": ("In", "NotIn"), "values": Some(APPS)}]}),
)
NODE_REQUIREMENT = (
    {"key": ZONE, "operator": ("In", "NotIn"), "values": Some(["z1", "z2"])},
    {"key": "rack", "operator": ("Exists", "DoesNotExist")},
    {"key": "rack", "operator": ("Gt", "Lt"), "values": [("1", "2")]},
)


def placement() -> dict[str, Object]:
    """Returns the shapes of a pod's scheduling fields, by theme."""
    by_name = {"matchFields": [{"key": "metadata.name", "operator": ("In", "NotIn"), "values": [("$NS-n0", "$NS-n9")]}]}
    by_label = {"matchExpressions": Some([NODE_REQUIREMENT] * 2)}
    node_affinity = {
        f"{REQUIRED}?": {"nodeSelectorTerms": Some([by_label, (by_label, by_name)])},
        f"{PREFERRED}?": Some([{"weight": (1, 30, 100), "preference": by_label}] * 2),
    }

    term = {"topologyKey": (ZONE, HOST, "rack"), "labelSelector": APP_SELECTOR, "matchLabelKeys??": ["rev"]}
    term |= {"namespaces???": ["default"], "namespaceSelector??": ({}, {"matchLabels": {"no": "such"}})}
    weighted = {"weight": (1, 50, 100), "podAffinityTerm": term | {"mismatchLabelKeys??": ["team"]}}
    pod_affinity = {f"{REQUIRED}?": Some([term] * 2), f"{PREFERRED}?": Some([weighted] * 2)}
    spread = {"maxSkew": (1, 1, 2), "labelSelector": APP_SELECTOR, "matchLabelKeys??": ["rev"]}
    spread |= dict.fromkeys(["nodeAffinityPolicy?", "nodeTaintsPolicy?"], ("Honor", "Ignore"))

    modes: Shape = (
        {"whenUnsatisfiable": "DoNotSchedule", "minDomains?": (2, 3, 5)},
        {"whenUnsatisfiable": "ScheduleAnyway"},
    )
    constraints = Some(tuple(spread | mode | {"topologyKey": key} for mode in modes) for key in (ZONE, HOST, "rack"))
    resources: Shape = {"requests": {"cpu?": ("0", "300m", "1200m"), "memory?": ("200Mi", "1500M", "3Gi")}}
    resources |= {"limits??": {"twin.test/gpu?": "1", "ephemeral-storage?": "6Gi"}}
    port = {"containerPort": 80, "hostPort": (80, 81), "protocol??": "UDP", "hostIP?": ("192.0.2.7", "192.0.2.8")}
    init = {"image": "v2", "restartPolicy?": "Always", "resources": resources, "ports??": [port]}

    return {
        "nodes": {"affinity": {"nodeAffinity": node_affinity}, "nodeSelector??": {ZONE: ("z1", "z2")}},
        "affinity": {"affinity": {"podAffinity?": pod_affinity, "podAntiAffinity": pod_affinity}},
        "spread": {"topologySpreadConstraints": constraints, "nodeSelector??": {ZONE: "z1"}},
        "ports": {"containers": [{"name": "c", "image": "v1", "ports": [port], "resources": resources}]},
        "sidecars": {
            "initContainers": Some(init | {"name": name} for name in "ijk"),
            "resources???": {"requests": {"cpu": "4", "memory?": "10Gi"}},
        },
    }


def scheduling(rng: Random, preempt: bool = False, volumes: bool = False) -> Iterator[Shape]:
    names = tuple(f"$NS-n{index}" for index in range(rng.randint(2, 3 if preempt else 5)))
    taints = Some({"key": key, "value?": "x", "effect": EFFECTS} for key in ("t1", "t2"))
    for index in range(len(names)):
        room: Shape = {"cpu": ("2", "3", "4500m"), "memory": ("4Gi", "7Gi", "12Gi"), "pods": ("4", "20", "20")}
        room |= {"ephemeral-storage": ("10Gi",), "twin.test/gpu?": ("1", "2")}
        labels = {rng.choice([ZONE] * 7 + ["other"]): ("z1", "z2", "z3"), "rack" + rng.choice(["", "?"]): tuple("123")}
        images: Shape = ([], [], [{"names": ["v1:latest"], "sizeBytes": 700_000_000}])

        yield no_wait(node(index, labels, {"taints??": taints, "unschedulable???": True}, capacity=room, images=images))

    if volumes:
        yield from map(no_wait, storage(rng, names))

    if preempt:
        yield no_wait(create(PDB, "b", spec={"selector": {"matchLabels": {"app": APPS}}, "minAvailable": (1, 2, 9)}))

    yield create("Service", "s", spec={"selector": {"app": APPS}, "clusterIP": "None"})

    themes = rng.sample(list(placement().values()), 1 if preempt or volumes else 2)
    toleration = ({"operator": "Exists", "key?": "t1", "effect?": EFFECTS}, {"key": ("t1", "t2"), "value?": "x"})
    unblock = (
        call("merge", "Node", names, {"metadata": {"labels": {ZONE: ("z1", "z2"), "rack": ("1", "3", None)}}}),
        change("Node", names, taints=None),
        pods(("reap", "exit0"), "ready", ANY_POD),
        pods("merge", "ready", ANY_POD, {"metadata": {"labels": {"app": APPS}}}),
    )

    for index in range(6 if volumes else 12):
        requests = {"cpu": ("600m", "1", "1900m") if preempt else ("100m", "350m"), "memory?": ("300Mi", "1Gi")}
        spec = pod_spec(containers=[{"name": "c", "image": ("v1", "v2"), "resources": {"requests": requests}}])
        spec["tolerations?"] = [toleration]
        for theme in themes:
            spec = merged(spec, theme) if rng.random() < (0.3 if preempt or volumes else 0.6) else spec

        if preempt:
            spec["priorityClassName"] = ("", "low", "low", "mid") if index < 7 else ("mid", "high", "high", "polite")

        if volumes:
            claims = rng.sample(["c0", "c1", "c2", "c3", "c4"], rng.choice([1, 1, 2]))
            spec["volumes"] = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]

        yield create("Pod", f"p{index}", {"labels": {"app": APPS, "rev?": ("1", "2"), "team?": ("x", "y")}}, spec=spec)

        if preempt:
            yield REAP
        elif rng.random() < 0.25:
            yield unblock

        yield {"do": "sweep", "started": f"2020-01-01T00:{index * 7 % 13:02}:00Z"}


def storage(rng: Random, nodes: tuple[str, ...]) -> Iterator[Step]:
    late = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    yield create("StorageClass", "$NS-late", None, **late)

    for name in nodes:
        driver = {"name": "twin.test", "nodeID": name, "allocatable": {"count": (1, 2, 9)}}
        yield create("CSINode", name, spec={"drivers": [driver]})

    for index in range(5):
        modes = [rng.choice(["ReadWriteOnce", "ReadWriteOnce", "ReadWriteOncePod"])]
        common: Object = {"storageClassName": rng.choice(["$NS-late", f"$NS-own{index}"]), "accessModes": modes}
        where = ({"key": HOST, "operator": "In", "values": Some(nodes)}, NODE_REQUIREMENT)
        affinity = {"nodeAffinity?": {"required": {"nodeSelectorTerms": [{"matchExpressions": [where]}]}}}
        spec = volume_spec(f"{index + 2}Gi", f"v{index}", **common) | affinity

        yield create(PV, f"$NS-v{index}", {"labels??": {ZONE: ("z1", "z1__z2")}}, spec=spec)

        if rng.random() < 0.95:
            yield create(PVC, f"c{index}", spec=claim_spec(f"{rng.choice([1, 1, 2, 3]) * 1000 + index}Mi", **common))


@step_type("sweep")
def sweep(player: Player, started: str) -> None:
    """Deletes the pods that found no node, and starts the others."""
    for pod in player.all("Pod"):
        if not dig(pod, "spec.nodeName"):
            act(player, pod, "reap", None)
        elif pod_state(pod) == "new":
            act(player, pod, "ready", {"startTime": started})


def rejection(message: str) -> list[Object]:
    """Parses a FailedScheduling message into counts by reason, in the wording of 1.35."""
    message = re.sub(r"untolerated taint \{.*?\}", "untolerated taint(s)", message)
    parts: list[Object] = []
    for part in message.replace(" no new claims to deallocate,", "").split(" preemption: "):
        head, _, reasons = part.rstrip(".").partition(": ")
        counts: Counter[str] = Counter({head: 1})
        for count, reason in re.findall(r"(?:^|, )(?:(\d+) )?(.+?)(?=, \d|$)", reasons):
            counts[reason] += int(count or 0)

        parts.append(dict(counts))

    return parts


def scheduler_view(player: Player, _: list[str]) -> Object:
    view: Object = {}
    for pod in player.all("Pod"):
        node = dig(pod, "spec.nodeName")
        message = player.cluster.first_rejection.get(pod["metadata"]["uid"])
        view[f"Pod {pod['metadata']['name']}"] = {
            "node": node,
            "nominated": None if node else dig(pod, "status.nominatedNodeName"),
            "rejection": text(rejection(message)) if message and not node else None,
            "victim": condition(pod, "DisruptionTarget").get("message"),
            "terminating": pod_state(pod) == "terminating",
        }

        if not node and not message:
            view["busy"] = True

        if not node and dig(pod, "status.nominatedNodeName") and "terminating" not in map(pod_state, player.all("Pod")):
            view["busy"] = True

    for claim in player.all(PVC):
        view[f"{PVC} {claim['metadata']['name']}"] = {"volume": dig(claim, "spec.volumeName")}

    if any("not-ready" in text(node["spec"]) for node in player.all("Node")):
        view["busy"] = True

    return dict(scrubbed(player, view))


def all_bound(player: Player) -> bool:
    return all(pod["spec"].get("nodeName") for pod in player.all("Pod"))


def recreate_pod(player: Player, outcome: Outcome, name: str, patch: Object) -> None:
    step = next(step for step in outcome.scenario.steps if dig(step, "body.metadata.name") == name)
    player.call("delete", "Pod", name, {"gracePeriodSeconds": 0})
    player.must(merged(step, {"body": patch}))


def retry_on_stock(stock: Player, outcome: Outcome, name: str) -> None:
    """Recreates a pending pod once, in the two cases of intended.toml where stock retries later than the product."""
    pod = stock.call("get", "Pod", name).get("object", {})
    message = condition(pod, "PodScheduled").get("message", "")
    preempted_for_spread = "topology spread" in message and dig(pod, "status.nominatedNodeName")
    retries_late = preempted_for_spread or "existing pods anti-affinity" in message

    if retries_late and not dig(pod, "metadata.annotations.retried"):
        recreate_pod(stock, outcome, name, {"metadata": {"annotations": {"retried": "true"}}})


def break_tie(stock: Player, product: Player, outcome: Outcome, difference: Difference) -> None:
    """Moves the product's pod to stock's node, if stock gave both nodes the same score."""
    if difference.kind != "Pod.node" or difference.product == "null":
        return

    name = difference.path[0].split()[1]
    if difference.stock == "null":
        retry_on_stock(stock, outcome, name)
        return

    namespace = stock.namespace
    scores = stock.cluster.node_scores(namespace, name)
    theirs, ours = (each.replace("$NS", namespace) for each in (difference.stock, difference.product))
    outcome.note = f"stock's scores for {name}: {scores}"

    if theirs in scores and scores[theirs] == scores.get(ours):
        recreate_pod(product, outcome, name, {"spec": {"nodeName": theirs}})
        for player in (stock, product):
            player.state["moved"] = name


def without_moved_claims(player: Player, view: Object) -> Object:
    """Drops which volumes the claims of a moved pod got, since they were chosen for its first node."""
    pod = player.cluster.objects[player.namespace].get(("Pod", player.state.pop("moved", "")))
    claims = {f"{PVC} {dig(each, 'persistentVolumeClaim.claimName')}" for each in dig(pod, "spec.volumes", [])}
    return {key: bool(item["volume"]) if key in claims else item for key, item in view.items()}


# One scenario runs at a time, since the scheduler must see no other scenario's nodes.
SCHEDULING = Area(
    scheduling,
    f"Pod Node {PVC} {PV} {PDB}",
    scheduler_view,
    (CONTROLLERS, SCHEDULER),
    quiet=0.1,
    jobs=1,
    cleanup=f"Pod Node {PDB} {PVC} {PV}",
    settled=all_bound,
    break_tie=break_tie,
)


AREAS = {
    "scheduler": SCHEDULING,
    "preemption": replace(SCHEDULING, generate=lambda rng: scheduling(rng, preempt=True)),
    "scheduler-volumes": replace(
        SCHEDULING, generate=lambda rng: scheduling(rng, volumes=True), without_choice=without_moved_claims
    ),
}
