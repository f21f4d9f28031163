"""Objects that refer to each other, created and deleted in any order, as by a restore or a forced cleanup."""

from collections.abc import Callable, Iterator
from random import Random

from ..area import Area
from ..kinds import PDB, PV, PVC, register_kind
from ..player import Player, step_type
from ..shapes import SELECT_WEB, WEB, call, claim_spec, create, node, pod_spec, volume_spec, workload
from ..values import Object, Shape, Step
from ..views import controller_view
from .endpoints import endpoint_view

register_kind("VolumeAttachment", "storage.k8s.io/v1", cluster_scoped=True)

PORTS = [{"port": 80}]
MANAGED = {"labels": {"endpoints.kubernetes.io/managed-by": "endpoint-controller"}}


def service_objects() -> list[Step]:
    return [
        create("Service", "s", spec={"ports": PORTS, "selector": (WEB, WEB, None)}),
        create("Endpoints", "s", MANAGED, subsets=[{"addresses": [{"ip": "10.2.0.1"}], "ports": PORTS}]),
        create("Endpoints", "m", subsets=[{"addresses": [{"ip": "10.2.0.2"}], "ports": PORTS}]),
        create("Service", "m", spec={"ports": PORTS}),
    ]


def volume_objects() -> list[Step]:
    attaching = node(0)
    attaching["body"]["metadata"]["annotations"] = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]
    return [
        attaching,
        create(PV, "$NS-v", spec=volume_spec(storageClassName="$NS")),
        create(PVC, "c", spec=claim_spec(storageClassName="$NS") | {"volumeName?": "$NS-v"}),
        create("Pod", "p", spec=pod_spec(nodeName="$NS-n0", volumes=volumes, terminationGracePeriodSeconds=0)),
    ]


def workload_objects() -> list[Step]:
    return [
        create("Pod", "p", {"labels": WEB}, spec=pod_spec()),
        create("ReplicaSet", "w", spec=workload() | {"replicas": 1}),
        create(PDB, "b", spec={"selector": SELECT_WEB, "maxUnavailable": 1}),
        create("ResourceQuota", "q", spec={"hard": {"count/replicasets.apps": "5", "secrets": "5"}}),
        create("Secret", "t"),
    ]


def in_any_order(objects: Callable[[], list[Step]]) -> Callable[[Random], Iterator[Shape]]:
    def generate(rng: Random) -> Iterator[Shape]:
        steps = objects()
        *earlier, last = rng.sample(steps, len(steps))
        # If the Node comes last, stock attaches the volume only at its next periodic scan.
        yield from [last, *earlier] if last["kind"] == "Node" else [*earlier, last]
        yield {"do": "attach"}

        forced: set[str] = set()
        for step in rng.sample(steps, len(steps)):
            kind = step["kind"]
            name = step["body"]["metadata"]["name"]
            if kind == "Pod" and forced & {PV, PVC}:  # only that scan would detach the volume
                continue

            yield call("delete", kind, name)
            if rng.random() < 0.6:
                forced.add(kind)
                yield call("merge", kind, name, {"metadata": {"finalizers": None}})

    return generate


@step_type("attach")
def attach(player: Player) -> None:
    """Plays an attacher that sets no finalizer."""
    for attachment in attachments(player):
        player.call("merge", "VolumeAttachment", f"{attachment['metadata']['name']}/status", {"status": {"attached": True}})


def attachments(player: Player) -> list[Object]:
    return [each for each in player.cluster.items("VolumeAttachment") if each["spec"]["nodeName"].startswith(player.namespace)]


def volume_view(player: Player, kinds: list[str]) -> Object:
    attached = [volume["name"].replace(player.namespace, "$NS") for each in player.all("Node") for volume in each["status"].get("volumesAttached", [])]
    nodes = {each["metadata"]["name"] for each in player.all("Node")}
    has_node = [each["spec"]["nodeName"] in nodes for each in attachments(player)]

    counts = {"attachments": has_node.count(True), "attachmentsWithoutNode": has_node.count(False)}
    return controller_view(player, [PV, PVC]) | counts | {"attached": attached}


AREAS = {
    "order-services": Area(in_any_order(service_objects), "EndpointSlice Endpoints", endpoint_view, quiet=1.3),
    "order-volumes": Area(in_any_order(volume_objects), f"{PV} {PVC} Node Pod", volume_view, quiet=1.3),
    "order-workloads": Area(in_any_order(workload_objects), f"Pod ReplicaSet {PDB} ResourceQuota"),
}
