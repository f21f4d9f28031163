"""Validation of status updates."""

from collections.abc import Iterator
from random import Random
from typing import Any

from ..area import Area
from ..kinds import PDB, PV, PVC
from ..player import Player
from ..shapes import LONG_AGO, Some, call, claim_spec, create, draw, pod_spec, template, volume_spec, workload
from ..values import Object, Shape, dig
from ..views import mark_causes
from ..writes import DIVERGES, write_view


def status_shapes() -> dict[str, tuple[Object, Object]]:
    """Returns, by kind, a spec and the status fields with right and wrong values."""

    def counts(names: str) -> Object:
        return dict.fromkeys(names.split(), (0, 1, 1, 2, 5, -1))

    def conditions(*names: str) -> Object:
        entry = {"type": names, "status": ("True",) * 4 + ("False", "Maybe"), "reason": ("Fine",) * 5 + ("not one", "")}
        return {"conditions": Some([entry | {"lastTransitionTime": (LONG_AGO,) * 5 + (None,)}] * 2)}

    ip = ("10.1.0.1", "10.1.0.2", "fd00::1", "nonsense")
    when = (LONG_AGO, "2020-06-01T00:00:00Z", None)
    amounts = ({"storage": ("1Gi", "-1")}, {"cpu": ("1", "-1")}, {"pods": "1500m"}, {"a b": "1"})
    usual = conditions("A", "B", "a b") | counts("observedGeneration")
    replicas = usual | counts("replicas readyReplicas availableReplicas")
    entry = {"ip?": ip, "hostname?": ("a.test", "10.1.0.1", "A_"), "ports??": [{"port": (80, 0), "protocol": "TCP"}]}
    state: Shape = ({"running": {}}, {"waiting": {}}, {"terminated": {"exitCode": (0, 1)}})
    pod = usual | {"phase": ("Running", "Failed", "Odd"), "podIP": ip, "hostIP": ip, "qosClass": "Burstable"}
    pod |= {"podIPs": Some([{"ip": ip}] * 2), "hostIPs": Some([{"ip": ip}] * 2), "nominatedNodeName": ("n", "N_")}
    pod |= {"containerStatuses": [{"name": "c", "state": state, "user??": {"linux": {"uid": -1, "gid": -1}}}]}
    pod |= {"resourceClaimStatuses": [{"name": "none"}]}

    batch = {"template": template(restartPolicy="Never"), "completions": 3, "completionMode?": "Indexed"}
    job = counts("active succeeded failed ready terminating") | {"startTime": when, "completionTime": when}
    job |= conditions("Complete", "Failed", "FailureTarget", "SuccessCriteriaMet", "Suspended")
    job |= dict.fromkeys(["completedIndexes", "failedIndexes"], ("0", "0-1", "1,0", "7", "x"))
    job |= {"uncountedTerminatedPods": {"succeeded?": Some(["u", "u", ""]), "failed?": ["u"]}}

    daemons = "currentNumberScheduled numberMisscheduled desiredNumberScheduled numberReady numberAvailable"
    machine = {"capacity": amounts, "allocatable": amounts, "addresses": [{"type": "InternalIP", "address": ip}] * 2}
    claim = {"phase": ("Bound", "Odd"), "capacity": amounts, "allocatedResources": amounts, "accessModes": ["Odd"]}
    claim |= {"allocatedResourceStatuses": ({"storage": ("NodeResizePending", "Odd")}, {"a b": "NodeResizePending"})}
    balanced = {"loadBalancer": {"ingress": [entry | {"ipMode?": ("VIP", "Odd")}]}}
    backend = {"defaultBackend": {"service": {"name": "s", "port": {"number": 80}}}}
    scaler = {"maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "w"}}

    return {
        "Pod": (pod_spec(restartPolicy=("Always", "Never"), nodeName=("", "n")), pod),
        "Deployment": (workload(), replicas | counts("updatedReplicas collisionCount terminatingReplicas")),
        "ReplicaSet": (workload(), replicas | counts("fullyLabeledReplicas terminatingReplicas")),
        "ReplicationController": ({"template": template()}, replicas | counts("fullyLabeledReplicas")),
        "StatefulSet": (workload(), replicas | counts("currentReplicas updatedReplicas collisionCount")),
        "DaemonSet": (workload(), usual | counts(f"{daemons} collisionCount")),
        "Job": (batch | {"suspend??": True}, job),
        "CronJob": ({"schedule": "@daily", "jobTemplate": {"spec": batch}}, {"lastScheduleTime": when, "active": [{}]}),
        "Service": (
            {"ports": [{"port": 80}], "type": ("LoadBalancer", "ClusterIP")},
            balanced | conditions("A", "a b"),
        ),
        "Ingress": (backend, {"loadBalancer": {"ingress": [entry]}}),
        "Node": ({}, machine | conditions("Ready", "a b")),
        "Namespace": ({}, {"phase": ("Active", "Terminating", "Odd")} | conditions("A")),
        "ResourceQuota": ({}, {"hard": amounts, "used": amounts}),
        "HorizontalPodAutoscaler": (scaler, usual | counts("currentReplicas desiredReplicas")),
        "Widget": ({}, counts("replicas") | {"entries": Some([{"name?": "a"}, {"name": ("a", "b", 1)}])}),
        PDB: ({}, usual | counts("disruptionsAllowed currentHealthy desiredHealthy expectedPods")),
        PVC: (claim_spec(), claim | conditions("Resizing", "a b")),
        PV: (volume_spec(), {"phase": ("Bound", "Odd"), "lastPhaseTransitionTime": when}),
    }


def statuses(rng: Random) -> Iterator[Shape]:
    shapes = status_shapes()
    kind = rng.choice([*shapes, "Pod", "Pod", "Job", "Job"])
    spec, fields = shapes[kind]
    yield create(kind, "$NS-w", spec=spec)

    for _ in range(8):
        status = dict(draw(rng, Some([list(pair) for pair in fields.items()]))[: rng.randint(1, 2)])
        meta = {"labels?": {"a": "x"}, "annotations?": {"a": "x"}, "finalizers?": ["twin.test/a"]}
        yield call("merge", kind, "$NS-w/status", {"status": status, "metadata??": meta})


def status_view(player: Player, response: Any) -> Any:
    view = write_view(player, response)
    if dig(player.last_step, "body.status.allocatedResources.cpu") == "-1":
        mark_causes(view, "with a negative allocation")

    return view


AREAS = {"status": Area(statuses, programs=(), response_view=status_view, stock_fault=DIVERGES)}
