"""Dynamic provisioning, expansion and reclaiming. The scenario plays the external provisioner."""

from collections.abc import Iterator
from random import Random

from ..area import Area
from ..kinds import PV, PVC
from ..player import Player, step_type
from ..shapes import EITHER, call, change, claim_spec, create, no_wait, pod_spec, volume_spec
from ..values import Object, Shape, Step, dig
from ..wait import wait_for

CLAIMS = ("c0", "c0", "c1", "p-scratch")
VOLUMES = ("$NS-v0", "$NS-v1", "$NS-v2")
RECLAIM_POLICIES = ("Delete", "Delete", "Retain")


@step_type("provision")
def provision(player: Player, claim: str, volume: Step) -> Object | None:
    """Creates a volume for a claim that asks for one, even if it has been bound since."""
    metadata = dig(player.call("get", PVC, claim), "object.metadata", {})
    if "volume.kubernetes.io/storage-provisioner" not in metadata.get("annotations", {}):
        return None

    volume["body"]["spec"]["claimRef"] = {key: metadata[key] for key in ("namespace", "name", "uid")}
    return dict(player.play(volume))


@step_type("reclaim")
def delete_released_volumes(player: Player) -> None:
    for volume in player.all(PV):
        if dig(volume, "status.phase") == "Released" and dig(volume, "spec.persistentVolumeReclaimPolicy") == "Delete":
            player.call("delete", PV, volume["metadata"]["name"])


@step_type("await-consumer-event")
def await_consumer_event(player: Player) -> None:
    """Waits until a claim with delayed binding names its pod, which stock notices only at its next resync."""
    mode = dig(player.call("get", "StorageClass", f"{player.namespace}-a"), "object.volumeBindingMode")
    volume = dig(player.call("get", "Pod", "p"), "object.spec.volumes")[0]
    spec = dig(volume, "ephemeral.volumeClaimTemplate.spec") or dig(player.call("get", PVC, "c0"), "object.spec")

    if mode == "WaitForFirstConsumer" and spec["storageClassName"] and "volumeName" not in spec:
        events = player.cluster.events[player.namespace]
        wait_for("the claim's event", lambda: any(each.reason == "WaitForPodScheduled" for each in list(events)), 120)


def provisioned(name: str) -> Step:
    annotations = {
        "pv.kubernetes.io/provisioned-by": ("twin.test",) * 5 + ("",),
        "volume.alpha.kubernetes.io/pre-resize-capacity??": ("512Mi", "much"),
    }
    spec = volume_spec(("1Gi", "1Gi", "2Gi", "2Gi", "1G"), storageClassName="$NS-a")
    spec |= {"persistentVolumeReclaimPolicy": RECLAIM_POLICIES, "volumeMode???": "Block"}
    return {"do": "provision", "claim": CLAIMS, "volume": create(PV, name, {"annotations": annotations}, spec=spec)}


def provisioning(rng: Random) -> Iterator[Shape]:
    storage_class = create(
        "StorageClass",
        "$NS-a",
        provisioner=("twin.test",) * 9 + ("kubernetes.io/no-provisioner",),
        volumeBindingMode=("Immediate", "Immediate", "WaitForFirstConsumer"),
        allowVolumeExpansion=(True, EITHER),
    )
    spec = claim_spec(storageClassName=("$NS-a",) * 9 + ("",)) | {"volumeName???": VOLUMES}
    yield from rng.sample([storage_class, create(PVC, "c0", spec=spec)], 2)

    beta = {"annotations": {"volume.beta.kubernetes.io/storage-class": "$NS-a"}}
    yield (create(PVC, "c1", spec=spec), create(PVC, "c1", beta, spec=claim_spec()))

    named = {"name": "data", "persistentVolumeClaim": {"claimName": "c0"}}
    ephemeral = {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}
    select = call("merge", PVC, CLAIMS, {"metadata": {"annotations": {"volume.kubernetes.io/selected-node": "n"}}})
    yield no_wait(create("Pod", "p", spec=pod_spec(volumes=[(named, ephemeral)])))
    yield from ({"do": "await-consumer-event"}, select)

    alter = (
        call("delete", PVC, CLAIMS),
        call("delete", PVC, CLAIMS),
        (call("delete", PV, VOLUMES), call("delete", "Pod", "p")),
        change(PVC, CLAIMS, resources={"requests": {"storage": "3Gi"}}),
        change(PV, VOLUMES, persistentVolumeReclaimPolicy=RECLAIM_POLICIES),
        (create(PVC, "c0", spec=spec), select),
    )
    for name in VOLUMES:
        yield from (provisioned(name), alter)

    yield {"do": "reclaim"}


AREAS = {"provisioning": Area(provisioning, f"{PV} {PVC}", quiet=1.3, events=True, cleanup=f"Pod {PVC} {PV}")}
